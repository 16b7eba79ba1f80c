<primitive id="sbd" class="stonith" type="fence_sbd">
  <instance_attributes id="sbd-parameters">
    <nvpair id="sbd-devices" name="devices" value="@SPARE@"/>
    <nvpair id="sbd-hosts" name="pcmk_host_list" value="node1 node2 node3"/>
  </instance_attributes>
</primitive>
