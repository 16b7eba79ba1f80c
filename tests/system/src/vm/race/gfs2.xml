<clone id="shared">
  <meta_attributes id="shared-meta">
    <nvpair id="shared-interleave" name="interleave" value="true"/>
  </meta_attributes>
  <group id="gfs2">
    <primitive id="dlm" class="ocf" provider="pacemaker" type="controld">
      <operations><op id="dlm-monitor" name="monitor" interval="30s" on-fail="fence"/></operations>
    </primitive>
    <primitive id="mount" class="ocf" provider="heartbeat" type="Filesystem">
      <instance_attributes id="mount-parameters">
        <nvpair id="mount-device" name="device" value="@DISK@"/>
        <nvpair id="mount-directory" name="directory" value="/storage"/>
        <nvpair id="mount-type" name="fstype" value="gfs2"/>
        <nvpair id="mount-options" name="options" value="noatime"/>
      </instance_attributes>
      <operations><op id="mount-monitor" name="monitor" interval="20s" on-fail="fence"/></operations>
    </primitive>
  </group>
</clone>
