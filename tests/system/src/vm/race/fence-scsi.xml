<primitive id="scsi" class="stonith" type="fence_scsi">
  <instance_attributes id="scsi-parameters">
    <nvpair id="scsi-devices" name="devices" value="@DISK@"/>
    <nvpair id="scsi-hosts" name="pcmk_host_list" value="node1 node2 node3"/>
    <nvpair id="scsi-reboot" name="pcmk_reboot_action" value="off"/>
  </instance_attributes>
  <meta_attributes id="scsi-meta">
    <nvpair id="scsi-provides" name="provides" value="unfencing"/>
  </meta_attributes>
</primitive>
