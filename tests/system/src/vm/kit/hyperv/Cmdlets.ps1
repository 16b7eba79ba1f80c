# What the cmdlets do. `$p` has the arguments of a call, and `$Registry` all that exists on the two hosts.
# A parameter that a stand-in does not read is refused, so that no call succeeds by doing nothing.

$ThisHost = [Environment]::MachineName
$Hosts = $ThisHost, 'OTHER-HOST'
$BackupServiceId = '5CED1297-4598-4915-A5FC-AD21BB4D02A4'
# The defaults of Hyper-V, and what a node needs in their place.
$Settings = [ordered]@{
    StaticMemory = $false, $true
    CheckpointType = 'Production', 'Disabled'
    AutomaticStopAction = 'Save', 'ShutDown'
    AutomaticCriticalErrorAction = 'Pause', 'None'
    EnableSecureBoot = 'On', 'Off'
    FirstBootDevice = 'Network', 0
    HasBackupService = $true, $false
}

function Assert-That($Condition, [string]$Otherwise) {
    if (-not $Condition) { throw "stand-in: $Otherwise" }
}

function New-Typed([string[]]$Types, [hashtable]$Properties) {
    $object = [pscustomobject]$Properties
    $Types | ForEach-Object { $object.PSObject.TypeNames.Add($_) }
    $object
}

function Get-PresentState($VM) {
    if ($VM.State -ne 'Off' -and -not (Send-Order is-on $VM)) { $VM.State = 'Off' }
    $VM.State
}

function Show-VM($VM) {
    New-Typed VirtualMachine @{
        Name = $VM.Name; Id = [guid]$VM.Id; VMId = [guid]$VM.Id; ComputerName = $VM.Host; Notes = $VM.Notes
        Path = $VM.Path; State = Get-PresentState $VM; IsClustered = $VM.IsClustered
    }
}

function Show-Part([string[]]$Types, $VM, [hashtable]$Properties) {
    New-Typed $Types ($Properties + @{ VMId = [guid]$VM.Id; VMName = $VM.Name; ComputerName = $VM.Host })
}

function Find-ById([guid]$Id) {
    Assert-That $Registry.VMs["$Id"] "there is no VM $Id"
    $Registry.VMs["$Id"]
}

# The VMs of these objects, which go to the host on which they were found.
function Find-Owners($Objects) {
    foreach ($object in $Objects) {
        $vm = Find-ById $object.VMId
        Assert-That ($vm.Host -eq $object.ComputerName) "$($vm.Name) is not on $($object.ComputerName)"
        $vm
    }
}

function Assert-State($VM, [string[]]$States) {
    Assert-That ((Get-PresentState $VM) -in $States) "$($VM.Name) is $($VM.State), and not $($States -join ' or ')"
}

function Get-Computers($p) {
    $computers = $p.ComputerName ?? $ThisHost
    $computers | ForEach-Object { Assert-That ($_ -in $Hosts) "there is no host $_" }
    $computers
}

function Assert-Switch([string]$Name, [string]$Computer) {
    Assert-That ($Registry.Switches[$Name].Hosts -contains $Computer) "$Computer has no switch $Name"
}

function Find-SwitchOf([string]$Adapter) {
    $name = $Adapter -replace '^vEthernet \((.*)\)$', '$1'
    Assert-Switch $name $ThisHost
    $Registry.Switches[$name]
}

function Assert-Cluster { Assert-That $Facts.volume 'the cluster service is not running' }

function Test-Shareable([string]$Path) {
    $Registry.HasFilter -or ($Facts.volume -and $Path.StartsWith("$($Facts.volume)/"))
}

function Find-SharedDisk([string]$Path) {
    Assert-That ($Registry.Disks[$Path] -and (Test-Path -LiteralPath $Path)) "there is no VHD Set $Path"
    $Registry.Disks[$Path]
}

function Test-HasSharedDisks($VM) { $VM.Drives.ContainsKey('1') -and $VM.Drives.ContainsKey('2') }

function Assert-FitToBoot($VM) {
    foreach ($name in $Settings.Keys) {
        Assert-That ($VM[$name] -eq $Settings[$name][1]) "$($VM.Name) has $name $($VM[$name])"
    }
    Assert-That ($VM.Mac -match '^[0-9a-f]{12}$') "$($VM.Name) has no static MAC address"
    Assert-That ($VM.Pipe -like '\\.\pipe\?*') "COM1 of $($VM.Name) is not on a named pipe"
    Assert-That (-not $VM.IsClustered -or $VM.OfflineAction -eq 2) "the cluster would save $($VM.Name)"
    Assert-That ($VM.IsClustered -or $VM.Host -eq $ThisHost) "$($VM.Name) is on another host, but no role"
    $boot = $VM.Drives['0']
    $isReset = $Registry.ResetAt[$boot] -eq "$((Get-Item -LiteralPath $boot).Written.Ticks)"
    Assert-That $isReset "$boot has the identifier of the file that it was copied from"
    Assert-That (Test-HasSharedDisks $VM) "$($VM.Name) lacks a shared disk"
}

function Start-Storage($VM) {
    $disks = '1', '2' | ForEach-Object { Find-SharedDisk $VM.Drives[$_] }
    Send-Order serve -Details @{ disks = @($disks | ForEach-Object { @{ source = $_.Source; bytes = $_.Bytes } }) }
}

$Behaviour = @{
    'Get-VM' = {
        $computers = Get-Computers $p
        $Registry.VMs.Values | Where-Object Host -In $computers | ForEach-Object { Show-VM $_ }
    }, 'ComputerName'
    'New-VM' = {
        Assert-That ($p.Generation -eq 2) 'only generation 2 has UEFI'
        Assert-That (-not $p.VHDPath -or (Test-Path -LiteralPath $p.VHDPath)) "there is no $($p.VHDPath)"
        Assert-Switch $p.SwitchName (Get-Computers $p)
        $vm = @{
            Id = "$(New-Guid)"; Name = $p.Name; Host = Get-Computers $p; Path = Join-Path $p.Path $p.Name; Notes = ''
            State = 'Off'; Switch = $p.SwitchName; Drives = @{ '0' = $p.VHDPath }; IsClustered = $false
            MemoryStartupBytes = 1GB
        }
        $Settings.Keys | ForEach-Object { $vm[$_] = $Settings[$_][0] }
        $Registry.VMs[$vm.Id] = $vm
        Show-VM $vm
    }, 'ComputerName Name Generation Path VHDPath SwitchName'
    'Set-VM' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Off
        $p.Keys | Where-Object { $_ -ne 'VM' } | ForEach-Object { $vm[$_] = $p[$_] }
        $vm.StaticMemory = [bool]$vm.StaticMemory
    }, 'VM Notes StaticMemory MemoryStartupBytes ProcessorCount CheckpointType AutomaticStopAction
        AutomaticCriticalErrorAction'
    'Remove-VM' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Off
        Assert-That $p.Force 'Remove-VM would ask'
        Assert-That (-not $vm.IsClustered) "$($vm.Name) still has its role"
        $Registry.VMs.Remove($vm.Id)
    }, 'VM Force'
    'Start-VM' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Off
        Assert-FitToBoot $vm
        Start-Storage $vm
        $vm.Socket = Send-Order boot $vm @{ image = $vm.Drives['0']; memory_mib = [int]($vm.MemoryStartupBytes / 1MB) }
        $vm.State = 'Running'
        if (-not $vm.Switch) { Send-Order link $vm @{ is_up = $false } }
    }, 'VM'
    'Stop-VM' = {
        foreach ($vm in Find-Owners $p.VM) {
            if ($p.TurnOff) { Send-Order kill $vm } else { Stop-Guest $vm }
            $vm.State = 'Off'
        }
        # The work is done, but the caller needs a real job to wait for.
        if ($p.AsJob) { Start-ThreadJob {} }
    }, 'VM TurnOff Force AsJob'
    'Suspend-VM' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Running
        Send-Order pause $vm
        $vm.State = 'Paused'
    }, 'VM'
    'Resume-VM' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Paused
        Send-Order resume $vm
        $vm.State = 'Running'
    }, 'VM'
    'Remove-VMSavedState' = { Assert-State (Find-Owners $p.VM) Saved }, 'VM'
    'Set-VMFirmware' = {
        $vm = Find-Owners $p.VM
        $vm.EnableSecureBoot = $p.EnableSecureBoot
        $vm.FirstBootDevice = $p.FirstBootDevice.ControllerLocation
    }, 'VM EnableSecureBoot FirstBootDevice'
    'Set-VMComPort' = { if ($p.Number -eq 1) { (Find-Owners $p.VM).Pipe = $p.Path } }, 'VM Number Path'
    'Get-VMIntegrationService' = {
        $vm = Find-Owners $p.VM
        # As on a German Windows.
        $services = @{ Takt = '84EAAE65-2F2E-45F5-9BB5-0E857DC8EB47'; Sicherung = $BackupServiceId }
        foreach ($name in $services.Keys) {
            Show-Part VMIntegrationComponent $vm @{ Name = $name; Id = "Microsoft:$($vm.Id)\$($services[$name])" }
        }
    }, 'VM'
    'Disable-VMIntegrationService' = {
        Assert-That ("$($p.VMIntegrationService.Name)" -eq 'Sicherung') 'a node needs its other integration services'
        (Find-Owners $p.VMIntegrationService).HasBackupService = $false
    }, 'VMIntegrationService'

    'Get-VMNetworkAdapter' = {
        Find-Owners $p.VM | ForEach-Object { Show-Part VMNetworkAdapter $_ @{ SwitchName = $_.Switch } }
    }, 'VM'
    'Set-VMNetworkAdapter' = { (Find-Owners $p.VM).Mac = $p.StaticMacAddress },
        'VM StaticMacAddress NotMonitoredInCluster'
    'Connect-VMNetworkAdapter' = {
        $vm = Find-Owners $p.VMNetworkAdapter
        Assert-Switch $p.SwitchName $vm.Host
        $vm.Switch = $p.SwitchName
        if ((Get-PresentState $vm) -ne 'Off') { Send-Order link $vm @{ is_up = $true } }
    }, 'VMNetworkAdapter SwitchName'
    'Disconnect-VMNetworkAdapter' = {
        $vm = Find-Owners $p.VMNetworkAdapter
        $vm.Switch = $null
        if ((Get-PresentState $vm) -ne 'Off') { Send-Order link $vm @{ is_up = $false } }
    }, 'VMNetworkAdapter'
    'Get-VMSwitch' = {
        $computer = Get-Computers $p
        foreach ($name in $Registry.Switches.Keys | Where-Object { $Registry.Switches[$_].Hosts -contains $computer }) {
            New-Typed VMSwitch @{ Name = $name; Notes = $Registry.Switches[$name].Notes }
        }
    }, 'ComputerName'
    'New-VMSwitch' = {
        Assert-That (-not $Registry.Switches[$p.Name]) "the switch $($p.Name) exists"
        Assert-That ($p.SwitchType -eq 'Internal') 'the host cannot reach a private switch'
        $Registry.Switches[$p.Name] = @{ Notes = $p.Notes; Hosts = @($ThisHost) }
    }, 'Name SwitchType Notes'
    'Remove-VMSwitch' = {
        Assert-That $p.Force 'Remove-VMSwitch would ask'
        $Registry.Switches.Remove($p.VMSwitch.Name)
        $Registry.Addresses.Remove("vEthernet ($($p.VMSwitch.Name))")
    }, 'VMSwitch Force'
    'Get-NetIPAddress' = {
        foreach ($alias in $Registry.Addresses.Keys) {
            $address, $prefix = $Registry.Addresses[$alias] -split '/'
            [pscustomobject]@{ InterfaceAlias = $alias; IPAddress = $address; PrefixLength = [byte]$prefix }
        }
    }, 'AddressFamily'
    'Set-DnsClient' = {
        (Find-SwitchOf $p.InterfaceAlias[0]).IsKeptFromDns = -not $p.RegisterThisConnectionsAddress
    }, 'InterfaceAlias RegisterThisConnectionsAddress'
    'New-NetIPAddress' = {
        Assert-That (Find-SwitchOf $p.InterfaceAlias).IsKeptFromDns 'the host would register the address in DNS'
        Assert-That (-not $Registry.Addresses[$p.InterfaceAlias]) 'the address exists'
        $Registry.Addresses[$p.InterfaceAlias] = "$($p.IPAddress)/$($p.PrefixLength)"
    }, 'InterfaceAlias IPAddress PrefixLength'

    'Convert-VHD' = {
        Assert-That ($p.DestinationPath -like '*.vhds') 'only a VHD Set is expected'
        Assert-That (-not (Test-Path -LiteralPath $p.DestinationPath)) "$($p.DestinationPath) exists"
        $bytes = (qemu-img info --output=json -f vhdx $p.Path | ConvertFrom-Json).'virtual-size'
        # The storage VM gets its copy when the first VM starts.
        Set-Content -LiteralPath $p.DestinationPath -Value $p.Path
        $Registry.Disks[$p.DestinationPath] = @{ Source = $p.Path; Bytes = $bytes }
    }, 'Path DestinationPath VHDType'
    'Test-VHD' = { (Find-SharedDisk $p.Path[0]) -and (Test-Shareable $p.Path[0]) }, 'Path SupportPersistentReservations'
    'Get-VHD' = { [pscustomobject]@{ Size = [uint64](Find-SharedDisk $p.Path[0]).Bytes } }, 'Path'
    'Resize-VHD' = {
        $disk = Find-SharedDisk $p.Path[0]
        Assert-That ($p.SizeBytes -gt $disk.Bytes) 'the disk would not grow'
        $disk.Bytes = $p.SizeBytes
        $user = $Registry.VMs.Values | Where-Object { (Get-PresentState $_) -ne 'Off' } | Select-Object -First 1
        if ($user) { Start-Storage $user }
    }, 'Path SizeBytes'
    'Set-VHD' = {
        Assert-That ($p.ResetDiskIdentifier -and $p.Force) 'Set-VHD would ask'
        $Registry.VMs.Values | Where-Object { $_.Drives['0'] -eq $p.Path } | ForEach-Object { Assert-State $_ Off }
        $Registry.ResetAt[$p.Path] = "$((Get-Item -LiteralPath $p.Path).Written.Ticks)"
    }, 'Path ResetDiskIdentifier Force'
    'Get-VMHardDiskDrive' = {
        $vm = Find-Owners $p.VM
        foreach ($location in $vm.Drives.Keys | Where-Object { $_ -eq ($p.ControllerLocation ?? $_) }) {
            Show-Part HardDiskDrive, VMComponentObject $vm @{ ControllerLocation = [int]$location }
        }
    }, 'VM ControllerLocation'
    'Add-VMHardDiskDrive' = {
        $vm = Find-Owners $p.VM
        Assert-State $vm Off
        Find-SharedDisk $p.Path | Out-Null
        Assert-That ($p.ControllerType -eq 'SCSI' -and $p.ControllerNumber -eq 0) 'there is no such controller'
        Assert-That (-not $vm.Drives["$($p.ControllerLocation)"]) 'the location is in use'
        Assert-That $p.SupportPersistentReservations "$($p.Path) is attached without persistent reservations"
        Assert-That (Test-Shareable $p.Path) "the storage of $($p.Path) cannot share a disk"
        $vm.Drives["$($p.ControllerLocation)"] = $p.Path
    }, 'VM ControllerType ControllerNumber ControllerLocation Path SupportPersistentReservations'
    'Remove-VMHardDiskDrive' = {
        $vm = Find-Owners $p.VMHardDiskDrive[0]
        $p.VMHardDiskDrive | ForEach-Object { $vm.Drives.Remove("$($_.ControllerLocation)") }
        Assert-That ("$($vm.Drives.Keys)" -eq '0') 'only both shared disks can be detached'
        if ((Get-PresentState $vm) -ne 'Off') { Send-Order detach $vm }
    }, 'VMHardDiskDrive'

    'Get-Cluster' = { Assert-Cluster; [pscustomobject]@{ Name = 'HOSTS' } }, ''
    'Get-ClusterNode' = {
        Assert-Cluster
        $Hosts | ForEach-Object { [pscustomobject]@{ Name = $_; State = 'Up' } }
    }, 'WarningAction'
    'Get-ClusterSharedVolume' = {
        Assert-Cluster
        $partition = [pscustomobject]@{ FreeSpace = [uint64]$Facts.free_bytes }
        [pscustomobject]@{
            Name = 'Cluster Disk 1'
            OwnerNode = [pscustomobject]@{ Name = $Registry.VolumeOwner }
            SharedVolumeInfo = @([pscustomobject]@{ FriendlyVolumeName = $Facts.volume; Partition = $partition })
        }
    }, ''
    'Move-ClusterSharedVolume' = {
        Assert-That ($p.Name -eq 'Cluster Disk 1') "there is no volume $($p.Name)"
        Assert-That ($p.Node -in $Hosts -and $p.Node -ne $Registry.VolumeOwner) "the volume cannot move to $($p.Node)"
        Send-Order stall-storage -Details @{ seconds = 3 }
        $Registry.VolumeOwner = $p.Node
    }, 'Name Node'
    'Add-ClusterVirtualMachineRole' = {
        Assert-Cluster
        $vm = Find-ById $p.VMId
        Assert-That (-not $vm.IsClustered) "$($vm.Name) has a role"
        $vm.IsClustered = $true
        $vm.OfflineAction = 1
    }, 'VMId'
    'Get-ClusterResource' = {
        Assert-That (Find-ById $p.VMId).IsClustered 'the VM has no role'
        [pscustomobject]@{ Of = $p.VMId }
    }, 'VMId'
    'Set-ClusterParameter' = { (Find-ById $p.InputObject.Of)[$p.Name] = $p.Value }, 'InputObject Name Value'
    'Remove-ClusterGroup' = {
        Assert-That ($p.Force -and $p.RemoveResources) 'Remove-ClusterGroup would ask, or refuse'
        (Find-ById $p.VMId).IsClustered = $false
    }, 'VMId RemoveResources Force'
    'Move-ClusterVirtualMachineRole' = {
        $vm = Find-ById $p.VMId
        Assert-That ($vm.IsClustered -and $p.MigrationType -eq 'Live') 'only a role moves, and only live'
        Assert-That ($p.Node -in $Hosts -and $p.Node -ne $vm.Host) "$($vm.Name) cannot move to $($p.Node)"
        Assert-State $vm Running
        Send-Order pause $vm
        Start-Sleep -Seconds 2
        # The pipe stays behind on the old host.
        if ($Pipes[$vm.Id]) { $Pipes[$vm.Id].Dispose() }
        Send-Order resume $vm
        $vm.Host = $Hosts -eq $p.Node | Select-Object -First 1
    }, 'VMId Node MigrationType'
}
