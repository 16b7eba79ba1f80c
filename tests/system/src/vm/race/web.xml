<group id="web">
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
