<configuration>
  <crm_config/>
  <nodes>
    <node id="1" uname="node1"/>
    <node id="2" uname="node2"/>
  </nodes>
  <resources>
    <primitive id="scsi" class="stonith" type="fence_scsi">
      <instance_attributes id="scsi-parameters">
        <nvpair id="scsi-devices" name="devices" value="@DISK@"/>
        <nvpair id="scsi-hosts" name="pcmk_host_list" value="node1 node2"/>
        <nvpair id="scsi-reboot" name="pcmk_reboot_action" value="off"/>
      </instance_attributes>
      <meta_attributes id="scsi-meta">
        <nvpair id="scsi-provides" name="provides" value="unfencing"/>
      </meta_attributes>
    </primitive>
    <group id="web">
      <meta_attributes id="web-meta">
        <nvpair id="web-stickiness" name="resource-stickiness" value="100"/>
      </meta_attributes>
      <primitive id="lvm" class="ocf" provider="heartbeat" type="LVM-activate">
        <instance_attributes id="lvm-parameters">
          <nvpair id="lvm-group" name="vgname" value="shared"/>
          <nvpair id="lvm-mode" name="vg_access_mode" value="system_id"/>
        </instance_attributes>
        <operations><op id="lvm-monitor" name="monitor" interval="30s"/></operations>
      </primitive>
      <primitive id="mount" class="ocf" provider="heartbeat" type="Filesystem">
        <instance_attributes id="mount-parameters">
          <nvpair id="mount-device" name="device" value="/dev/shared/data"/>
          <nvpair id="mount-directory" name="directory" value="/var/www"/>
          <nvpair id="mount-type" name="fstype" value="ext4"/>
        </instance_attributes>
        <operations><op id="mount-monitor" name="monitor" interval="20s"/></operations>
      </primitive>
      <primitive id="address" class="ocf" provider="heartbeat" type="IPaddr2">
        <instance_attributes id="address-parameters">
          <nvpair id="address-ip" name="ip" value="10.0.0.50"/>
          <nvpair id="address-prefix" name="cidr_netmask" value="24"/>
        </instance_attributes>
        <operations><op id="address-monitor" name="monitor" interval="10s"/></operations>
      </primitive>
      <primitive id="unit" class="systemd" type="apache2">
        <operations><op id="unit-monitor" name="monitor" interval="60s"/></operations>
      </primitive>
    </group>
  </resources>
  <constraints/>
  <op_defaults>
    <meta_attributes id="operations">
      <nvpair id="operations-timeout" name="timeout" value="90s"/>
    </meta_attributes>
  </op_defaults>
</configuration>
