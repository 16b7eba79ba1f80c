<#
.SYNOPSIS
Runs a kit of quorate on Hyper-V. Needs Windows Server 2016 or later, and an administrator.

.DESCRIPTION
create    Checks the host, and makes the switch, the shared disks and the VMs.
start     Creates what is missing, boots what is off, and waits for the web page.
console   Opens a node's console (Ctrl-] leaves), or runs one command in its root shell.
test      Causes the faults that `cluster test` asks for, and writes report.txt.
update    Brings the configuration, disk size, nodes and image of a newer kit to the VMs.
check     Unmounts the GFS2 on all nodes, checks it, and mounts it again.
stop      Shuts all nodes down.
remove    Deletes all that this kit has made, with the data.

host.json lists what the script has made. Unpack a newer kit into the same folder.
This script has run only against stand-ins for the cmdlets, and never on Hyper-V.

.PARAMETER Path
The folder for the VMs and disks, on a Cluster Shared Volume or an SMB share. Default: the first such volume.

.PARAMETER Switch
An existing virtual switch. With it, the VMs become roles of the failover cluster, and are spread over its hosts.
Default: an internal switch of the kit's own, and all VMs on this host.

.PARAMETER Unsupported
Shares the disks on a local volume of one Windows Server. Microsoft offers that for tests only.

.PARAMETER Only
The trials to run. Default: all.

.PARAMETER Timeout
Passed on to `cluster test`, in seconds.

.PARAMETER Yes
Asks nothing. Faults that only an operator can cause are left out.

.EXAMPLE
.\Kit.ps1 start -Switch cluster

.EXAMPLE
.\Kit.ps1 console node1 'quorate status'
#>

#Requires -Version 5.1
[CmdletBinding(PositionalBinding = $false)]
param(
    [Parameter(Position = 0)]
    [ValidateSet('create', 'start', 'console', 'test', 'update', 'check', 'stop', 'remove')]
    [string]$Verb,
    [Parameter(Position = 1)][string]$Node,
    [Parameter(Position = 2)][string]$Command,
    [string]$Path,
    [string]$Switch,
    [switch]$Unsupported,
    [ValidatePattern('^[a-z,-]+$')][string[]]$Only,
    [ValidateRange(1, 86400)][int]$Timeout,
    [switch]$Yes
)

Set-StrictMode -Version 3
$ErrorActionPreference = 'Stop'

$ThisHost = [Environment]::MachineName
$RecordFile = Join-Path $PSScriptRoot 'host.json'
# The controller location of a disk is its LUN in the VM.
$SharedDisks = @(@{ Name = 'data'; Lun = 1 }, @{ Name = 'qdisk'; Lun = 2 })
# The name of this integration service differs by language.
$BackupServiceId = '5CED1297-4598-4915-A5FC-AD21BB4D02A4'
$StorageKinds = @{
    csv = 'VHD Sets on a Cluster Shared Volume'
    smb = 'VHD Sets on an SMB share'
    filter = 'VHD Sets on a local volume with svhdxflt, which Microsoft does not support'
}
# Covers a boot, a fence, and the recovery of a journal.
$PatienceSeconds = 300
$CanAsk = -not $Yes -and [Environment]::UserInteractive -and -not [Console]::IsInputRedirected

$Kit = $null
$Record = $null
$Password = $env:QUORATE_PASSWORD
$ExitCode = 0

#region Output and waiting

function Write-Wrapped([string]$Text, [string]$Indent = '') {
    foreach ($line in $Text -split '\r?\n') {
        Write-Host ($line -replace '(?=.{81})(.{1,78}) +', "`$1`n$Indent")
    }
}

function Wait-Until([string]$What, [scriptblock]$Condition) {
    $clock = [Diagnostics.Stopwatch]::StartNew()
    $nextNoteSeconds = 2
    while (-not (& $Condition)) {
        $seconds = [int]$clock.Elapsed.TotalSeconds
        if ($seconds -gt $PatienceSeconds) { throw "Gave up after $seconds s of waiting for $What." }
        if ($seconds -ge $nextNoteSeconds) {
            Write-Wrapped "Waiting for $What ($seconds s)"
            $nextNoteSeconds = $seconds + 15
        }
        Start-Sleep -Milliseconds 500
    }
}

function Invoke-Program([string]$Program, [string[]]$Words) {
    $printed = & $Program @Words
    if ($LASTEXITCODE -ne 0) { throw "$Program $Words has failed: $printed" }
    $printed
}

function ConvertFrom-JsonLine([string]$Line) {
    if (-not $Line.StartsWith('{')) { return }
    try { ConvertFrom-Json $Line } catch { Write-Verbose "A log line has cut into: $Line" }
}

#endregion
#region The kit, and the record of what it has made

function Read-Json([string]$File) {
    try { ConvertFrom-Json ([IO.File]::ReadAllText($File)) } catch { throw "Cannot read ${File}: $_" }
}

function Read-Kit {
    $manifest = Join-Path $PSScriptRoot 'kit.json'
    if (-not (Test-Path -LiteralPath $manifest)) { throw "$manifest is missing. Unpack the whole zip." }
    $script:Kit = Read-Json $manifest
    if (-not (Test-Path -LiteralPath $RecordFile)) { return }
    $script:Record = Read-Json $RecordFile
    if ($Record.id -ne $Kit.id) {
        throw "$RecordFile belongs to another kit. Put that kit back and remove it, or use a new folder."
    }
}

function Save-Record {
    [IO.File]::WriteAllText("$RecordFile.new", (ConvertTo-Json $Record -Depth 4))
    Move-Item -LiteralPath "$RecordFile.new" -Destination $RecordFile -Force
}

function Assert-Created {
    if (-not $Record) { throw 'This kit has made nothing here yet. Run: .\Kit.ps1 start' }
}

function Get-Mark { "quorate kit $($Kit.id)" }
function Get-VMName([string]$Name) { "$($Kit.name)-$Name" }
function Get-PipeName([string]$Name) { "quorate-$($Kit.id)-$Name" }
function Get-BootDisk([string]$Name) { Join-Path $Record.folder "$(Get-VMName $Name).vhdx" }
function Get-SharedDisk([string]$Name) { [IO.Path]::Combine($Record.folder, 'shared', $Name, "$Name.vhds") }
function Get-KitNodes { $Kit.nodes | ForEach-Object { $_.name } }
function Get-Entry([string]$Name) { $Record.nodes | Where-Object { $_.name -eq $Name } }
function Test-Outdated($Entry) { $Entry.image_sha256 -ne $Kit.image_sha256 -or $Entry.version -ne $Kit.version }
function Get-MadeNodes { $Record.nodes | Where-Object { $_.is_complete } | ForEach-Object { $_.name } }
function Get-KeptNodes { Get-MadeNodes | Where-Object { @(Get-KitNodes) -contains $_ } }

#endregion
#region Hosts

# Returns nothing outside a failover cluster.
function Get-ClusterHosts {
    if (-not (Get-Command Get-ClusterNode -ErrorAction SilentlyContinue)) { return }
    try { $members = @(Get-ClusterNode -WarningAction SilentlyContinue) } catch { return }
    $members | Where-Object { "$($_.State)" -ne 'Down' } | ForEach-Object { $_.Name }
}

function Get-Hosts($Plan) {
    if (-not $Plan.is_clustered) { return $ThisHost }
    $hosts = @(Get-ClusterHosts)
    if (-not $hosts) { throw 'The failover cluster does not answer. See Get-ClusterNode.' }
    $hosts
}

function Get-NextHost([string]$Present) {
    $hosts = @(Get-ClusterHosts | ForEach-Object { $_.ToUpperInvariant() })
    $hosts[([array]::IndexOf($hosts, $Present.ToUpperInvariant()) + 1) % $hosts.Count]
}

function Get-System([string]$Computer) {
    if ($Computer -eq $ThisHost) { return Get-CimInstance -ClassName Win32_OperatingSystem }
    Get-CimInstance -ClassName Win32_OperatingSystem -ComputerName $Computer
}

function Test-Inside([string]$Inner, [string]$Outer) {
    $prefix = $Outer.TrimEnd('\', '/') + [IO.Path]::DirectorySeparatorChar
    "$Inner$([IO.Path]::DirectorySeparatorChar)".StartsWith($prefix, [StringComparison]::OrdinalIgnoreCase)
}

# Returns the Cluster Shared Volume that holds a folder, or the first one for no folder.
function Find-SharedVolume([string]$Folder) {
    if (-not (Get-ClusterHosts)) { return }
    foreach ($volume in @(Get-ClusterSharedVolume)) {
        foreach ($info in $volume.SharedVolumeInfo) {
            if ($Folder -and -not (Test-Inside $Folder $info.FriendlyVolumeName)) { continue }
            return @{
                Name = $volume.Name
                Owner = $volume.OwnerNode.Name
                Folder = $info.FriendlyVolumeName
                FreeBytes = $info.Partition.FreeSpace
            }
        }
    }
}

function Get-FreeBytes([string]$Folder) {
    $volume = Find-SharedVolume $Folder
    if ($volume) { return $volume.FreeBytes }
    # Unlike Get-Volume, this knows SMB shares too.
    $files = New-Object -ComObject Scripting.FileSystemObject
    $files.GetDrive($files.GetDriveName($Folder)).AvailableSpace
}

function Get-AccessProblems {
    if (-not (Get-Command Get-VMSwitch -ErrorAction SilentlyContinue)) {
        'The Hyper-V module is missing. Run: Install-WindowsFeature Hyper-V -IncludeManagementTools'
    }
    # These are the integrity levels of an elevated process and of the system.
    if ("$(Invoke-Program whoami.exe '/groups', '/fo', 'csv')" -notmatch 'S-1-16-(12288|16384)') {
        'PowerShell is not elevated. Start it with "Run as administrator".'
    }
}

function Assert-NoProblem([string[]]$Problems) {
    if (-not $Problems) { return }
    $Problems | ForEach-Object { Write-Wrapped "- $_" '  ' }
    throw 'The host is not ready, and nothing was changed.'
}

#endregion
#region Checks before anything is made

function Get-FullPath([string]$Folder) {
    $ExecutionContext.SessionState.Path.GetUnresolvedProviderPathFromPSPath($Folder)
}

# Returns the record that `create` would begin with.
function New-Plan {
    $place = ''
    if ($Path) { $place = Get-FullPath $Path }
    $volume = Find-SharedVolume $place
    $storage = ''
    if ($volume) {
        $storage = 'csv'
        if (-not $place) { $place = $volume.Folder }
    } elseif ($place.StartsWith('\\')) {
        $storage = 'smb'
    } elseif ($Unsupported) {
        $storage = 'filter'
        if (-not $place) { $place = $PSScriptRoot }
    }
    $switchName = "quorate-$($Kit.name)"
    if ($Switch) { $switchName = $Switch }
    [pscustomobject]@{
        id = $Kit.id
        place = $place
        folder = [IO.Path]::Combine($place, "$($Kit.name)-$($Kit.id.Substring(0, 8))")
        storage = $storage
        has_attached_filter = $false
        switch = $switchName
        is_own_switch = -not $Switch
        is_clustered = $Switch -and $storage -ne 'filter' -and @(Get-ClusterHosts).Count -gt 0
        disks = @()
        is_growth_due = $false
        # Get-VHD works on a disk in use only from the host that uses it.
        data_bytes = 0
        nodes = @()
    }
}

function Get-AttributeProblem([string]$File) {
    $bad = (Get-Item -LiteralPath $File -Force).Attributes -band [IO.FileAttributes]'SparseFile, Compressed, Encrypted'
    if ($bad) { "Hyper-V refuses $File, which is marked as $bad. Use a folder without that attribute." }
}

# The first `create` takes the kit's folder away from other accounts, which must not hit the files of others.
function Get-StrangerProblem {
    if ($Record) { return }
    $own = 'Kit.ps1', 'kit.json', 'cluster.toml', 'cluster.cred', 'node.vhdx', 'data.vhdx', 'qdisk.vhdx', 'files',
        'host', 'host.json.new', 'report.txt', "$($Kit.name).zip"
    $names = [IO.Directory]::GetFileSystemEntries($PSScriptRoot) | ForEach-Object { [IO.Path]::GetFileName($_) }
    $stranger = $names | Where-Object { $own -notcontains $_ -and $_ -notlike '.*' } | Select-Object -First 1
    if (-not $stranger) { return }
    "'$stranger' is not part of the kit, and other accounts would lose access to it. " +
        "Move it out of $PSScriptRoot, or unpack the kit into an empty folder."
}

function Get-FileProblems {
    Get-StrangerProblem
    if ($PSScriptRoot.StartsWith('\\') -or $PSScriptRoot -eq [IO.Path]::GetPathRoot($PSScriptRoot)) {
        'The kit needs a folder of its own on a local drive, to keep its keys from other users.'
    }
    foreach ($name in 'node.vhdx', 'data.vhdx', 'qdisk.vhdx', 'cluster.cred') {
        $file = Join-Path $PSScriptRoot $name
        if (-not (Test-Path -LiteralPath $file)) {
            "$file is missing. Unpack the whole zip."
        } elseif ($name -like '*.vhdx') {
            Get-AttributeProblem $file
        }
    }
}

function Get-OptionProblems {
    if (-not $Record) { return }
    if ($Path -and (Get-FullPath $Path).TrimEnd('\', '/') -ne $Record.place.TrimEnd('\', '/')) {
        "This kit is in $($Record.place) already. Leave out -Path, or remove the kit first."
    }
    if ($Switch -and $Switch -ne $Record.switch) {
        "This kit uses the switch '$($Record.switch)' already. Leave out -Switch, or remove the kit first."
    }
}

function Get-StorageProblems($Plan, [string[]]$NewNodes) {
    $system = Get-System $ThisHost
    $isClient = $system.ProductType -eq 1
    if ($isClient -or [int]$system.BuildNumber -lt 14393) {
        "$($system.Caption) cannot share a VHD Set. Use Windows Server 2016 or later."
    }
    if (-not $Plan.storage) {
        return 'There is no shared storage. Give -Path a folder on a Cluster Shared Volume or on a share of a ' +
            'Scale-Out File Server. For a trial on one server, -Unsupported uses a local volume.'
    }
    if ($Plan.storage -eq 'filter' -and -not (Get-CimInstance Win32_SystemDriver -Filter "Name='svhdxflt'")) {
        'The driver svhdxflt is missing. Run: Install-WindowsFeature Failover-Clustering'
    }
    if (-not (Test-Path -LiteralPath $Plan.place -PathType Container)) {
        return "There is no folder $($Plan.place). Create it, or change -Path."
    }
    Get-AttributeProblem $Plan.place
    if (-not $Record -and (Test-Path -LiteralPath $Plan.folder)) {
        "$($Plan.folder) exists, but host.json is missing. Unpack this kit into the folder that has host.json."
    }
    # For each node: its image, and the files of its VM. The quorum disk counts as one more.
    $neededBytes = 256MB * ($NewNodes.Count + 1) + $Kit.data_bytes
    if ($Plan.disks -contains 'data') {
        $neededBytes = 256MB * $NewNodes.Count
        if ($Verb -eq 'update') { $neededBytes += Get-MissingDataBytes }
    }
    $freeBytes = Get-FreeBytes $Plan.place
    if ($freeBytes -lt $neededBytes) {
        '{0} has {1:N1} GB free, and the kit needs {2:N1} GB. Free some space, or change -Path.' -f
            $Plan.place, ($freeBytes / 1GB), ($neededBytes / 1GB)
    }
}

function Get-HomeHost($Plan, [string]$Name) {
    $hosts = @(Get-Hosts $Plan)
    $hosts[[array]::IndexOf(@(Get-KitNodes), $Name) % $hosts.Count]
}

function Get-MemoryProblems($Plan, [object[]]$VMs) {
    $neededMiB = @{}
    foreach ($name in Get-KitNodes) {
        $computer = Get-HomeHost $Plan $name
        $vm = $VMs | Where-Object { $_.Name -eq (Get-VMName $name) } | Select-Object -First 1
        if ($vm -and "$($vm.State)" -ne 'Off') { continue }
        if ($vm) { $computer = $vm.ComputerName }
        $neededMiB[$computer] += $Kit.memory_mib
    }
    foreach ($computer in $neededMiB.Keys) {
        $freeMiB = [long]((Get-System $computer).FreePhysicalMemory / 1KB)
        if ($freeMiB -ge $neededMiB[$computer]) { continue }
        "$computer has $freeMiB MB of free memory, and its nodes need $($neededMiB[$computer]) MB. " +
            'Stop other VMs, or make a kit with fewer nodes.'
    }
}

function Get-NetworkNumber([string]$Address, [int]$Prefix) {
    $number = [long]0
    foreach ($byte in $Address.Split('.')) { $number = $number * 256 + [int]$byte }
    $number -shr (32 - $Prefix)
}

function Find-Switch([string]$Name, [string]$Computer) {
    Get-VMSwitch -ComputerName $Computer | Where-Object { $_.Name -eq $Name }
}

function Get-NetworkProblems($Plan) {
    if (-not $Plan.is_own_switch) {
        foreach ($computer in Get-Hosts $Plan) {
            if (Find-Switch $Plan.switch $computer) { continue }
            "$computer has no virtual switch '$($Plan.switch)'. Get-VMSwitch lists its switches."
        }
        return
    }
    if (Find-Switch $Plan.switch $ThisHost | Where-Object { $_.Notes -ne (Get-Mark) }) {
        "The switch '$($Plan.switch)' is not this kit's. Rename it, or use it with -Switch."
    }
    foreach ($address in @(Get-NetIPAddress -AddressFamily IPv4)) {
        if ($address.InterfaceAlias -eq "vEthernet ($($Plan.switch))") { continue }
        $prefix = [Math]::Min([int]$address.PrefixLength, [int]$Kit.prefix)
        if ((Get-NetworkNumber $address.IPAddress $prefix) -ne (Get-NetworkNumber $Kit.gateway $prefix)) { continue }
        "'$($address.InterfaceAlias)' has $($address.IPAddress), which collides with the kit's network. " +
            'Make a kit with another network, or use -Switch.'
    }
}

function Assert-HostReady {
    $plan = $Record
    if (-not $plan) { $plan = New-Plan }
    $access = @(Get-AccessProblems)
    $newNodes = @(Get-KitNodes | Where-Object { -not $Record -or -not (Get-Entry $_) })
    $problems = $access + @(Get-FileProblems) + @(Get-OptionProblems) + @(Get-StorageProblems $plan $newNodes)
    # Without access, Hyper-V answers no question.
    $vms = @()
    if (-not $access) {
        $names = @(Get-KitNodes | ForEach-Object { Get-VMName $_ })
        $vms = @(Get-VM -ComputerName @(Get-Hosts $plan) | Where-Object { $names -contains $_.Name })
        $problems += @(Get-NetworkProblems $plan)
    }
    foreach ($vm in $vms | Where-Object { -not (Test-Own $_) }) {
        $problems += "The VM '$($vm.Name)' on $($vm.ComputerName) is not this kit's. Rename it."
    }
    Assert-NoProblem ($problems + @(Get-MemoryProblems $plan $vms))
    $script:Record = $plan
}

#endregion
#region Making and removing

# Leaves access to this user, Administrators, SYSTEM and the given accounts.
function Protect-Folder([string]$Folder, [string[]]$Accounts) {
    $user = [regex]::Match("$(Invoke-Program whoami.exe '/user', '/fo', 'csv')", 'S-1-[\d-]+(?=")').Value
    $grants = @("*$user", '*S-1-5-32-544', '*S-1-5-18') + $Accounts | ForEach-Object { "${_}:(OI)(CI)F" }
    Invoke-Program icacls.exe (@($Folder, '/inheritance:r', '/grant:r') + $grants) | Out-Null
}

function Initialize-Folder {
    Protect-Folder $PSScriptRoot @()
    Save-Record
    # The group of all VMs. On a share, the hosts and their cluster act under their computer accounts.
    $accounts = @('*S-1-5-83-0')
    if ($Record.storage -eq 'smb') {
        $computers = @(Get-Hosts $Record)
        if ($Record.is_clustered) { $computers += (Get-Cluster).Name }
        $domain = (Get-CimInstance -ClassName Win32_ComputerSystem).Domain
        $accounts = @($computers | ForEach-Object { "$domain\$_`$" })
    }
    [IO.Directory]::CreateDirectory($Record.folder) | Out-Null
    Protect-Folder $Record.folder $accounts
}

function Get-FilterVolume { [IO.Path]::GetPathRoot($Record.folder).TrimEnd('\') }

function Test-FilterAttached {
    $instances = & fltmc.exe instances -v (Get-FilterVolume)
    "$instances" -match 'svhdxflt'
}

# Windows forgets the filter at each boot.
function Initialize-Filter {
    if ($Record.storage -ne 'filter' -or (Test-FilterAttached)) { return }
    $Record.has_attached_filter = $true
    Save-Record
    if ("$(Invoke-Program fltmc.exe 'filters')" -notmatch 'svhdxflt') {
        Invoke-Program fltmc.exe 'load', 'svhdxflt' | Out-Null
    }
    Invoke-Program fltmc.exe 'attach', 'svhdxflt', (Get-FilterVolume) | Out-Null
}

function Initialize-Switch {
    if (-not $Record.is_own_switch) { return }
    if (-not (Find-Switch $Record.switch $ThisHost)) {
        Write-Wrapped "Creating the internal switch '$($Record.switch)'"
        New-VMSwitch -Name $Record.switch -SwitchType Internal -Notes (Get-Mark) | Out-Null
    }
    if (Get-NetIPAddress -AddressFamily IPv4 | Where-Object { $_.IPAddress -eq $Kit.gateway }) { return }
    $adapter = "vEthernet ($($Record.switch))"
    # Otherwise the domain's DNS would give this address to clients of the host, which cannot reach it.
    Set-DnsClient -InterfaceAlias $adapter -RegisterThisConnectionsAddress $false
    New-NetIPAddress -InterfaceAlias $adapter -IPAddress $Kit.gateway -PrefixLength $Kit.prefix | Out-Null
}

function Initialize-SharedDisk([string]$Name) {
    $disk = Get-SharedDisk $Name
    if ($Record.disks -contains $Name) {
        if (Test-Path -LiteralPath $disk) { return }
        throw "$disk is gone. Bring it back, or begin anew after: .\Kit.ps1 remove"
    }
    Write-Wrapped "Creating $disk"
    # No VM has had a disk that is not recorded, so the rest of a broken-off conversion holds no data.
    $folder = [IO.Path]::GetDirectoryName($disk)
    if (Test-Path -LiteralPath $folder) { Remove-Item -LiteralPath $folder -Recurse -Force }
    [IO.Directory]::CreateDirectory($folder) | Out-Null
    Convert-VHD -Path (Join-Path $PSScriptRoot "$Name.vhdx") -DestinationPath $disk -VHDType Fixed
    if (-not (Test-VHD -Path $disk -SupportPersistentReservations)) {
        throw "$($Record.place) has no persistent reservations (Test-VHD). Run .\Kit.ps1 remove, and change -Path."
    }
    if ($Name -eq 'data') {
        $Record.data_bytes = [long](Get-VHD $disk).Size
        Expand-DataDisk
    }
    $Record.disks += $Name
    Save-Record
}

function Get-MissingDataBytes { [Math]::Max([long]0, $Kit.data_bytes - [long]$Record.data_bytes) }

function Expand-DataDisk {
    if ((Get-MissingDataBytes) -eq 0) { return }
    Write-Wrapped ('Enlarging the data disk to {0:N1} GB' -f ($Kit.data_bytes / 1GB))
    $Record.is_growth_due = $true
    Save-Record
    Resize-VHD -Path (Get-SharedDisk 'data') -SizeBytes $Kit.data_bytes
    $Record.data_bytes = $Kit.data_bytes
    Save-Record
}

function Copy-Image([string]$Name) {
    $entry = Get-Entry $Name
    $entry.image_sha256 = ''
    Save-Record
    [IO.File]::Copy((Join-Path $PSScriptRoot 'node.vhdx'), (Get-BootDisk $Name), $true)
    Set-VHD -Path (Get-BootDisk $Name) -ResetDiskIdentifier -Force
    $entry.image_sha256 = $Kit.image_sha256
    $entry.version = $Kit.version
    Save-Record
}

function Set-NodeSettings($VM, $Member) {
    # A VM that is saved or paused would later go on with old knowledge of the shared disks.
    Set-VM -VM $VM -Notes (Get-Mark) -StaticMemory -MemoryStartupBytes (1MB * $Kit.memory_mib) -ProcessorCount 2 `
        -CheckpointType Disabled -AutomaticStopAction ShutDown -AutomaticCriticalErrorAction None
    # The failover cluster must not move a VM whose cable a trial has pulled.
    Set-VMNetworkAdapter -VM $VM -StaticMacAddress $Member.mac.Replace(':', '') -NotMonitoredInCluster $true
    Set-VMFirmware -VM $VM -EnableSecureBoot Off -FirstBootDevice (Get-VMHardDiskDrive -VM $VM -ControllerLocation 0)
    Set-VMComPort -VM $VM -Number 1 -Path "\\.\pipe\$(Get-PipeName $Member.name)"
    # A backup of one VM must not freeze the GFS2 of all.
    $backup = Get-VMIntegrationService -VM $VM | Where-Object { $_.Id -like "*$BackupServiceId" }
    Disable-VMIntegrationService -VMIntegrationService $backup
    Add-SharedDisks $VM
    if (-not $Record.is_clustered) { return }
    if (-not $VM.IsClustered) { Add-ClusterVirtualMachineRole -VMId $VM.Id | Out-Null }
    # 2 is a shutdown. The default saves the VM.
    Set-ClusterParameter -InputObject (Get-ClusterResource -VMId $VM.Id) -Name OfflineAction -Value 2
}

function Initialize-Node($Member) {
    $name = $Member.name
    if (-not (Get-Entry $name)) {
        $Record.nodes += [pscustomobject]@{ name = $name; image_sha256 = ''; version = 0; is_complete = $false }
    }
    $entry = Get-Entry $name
    $vm = Find-NodeVM $name
    if ($vm -and $entry.is_complete) { return }
    $entry.is_complete = $false
    if (-not $vm) {
        $computer = Get-HomeHost $Record $name
        Write-Wrapped "Creating the VM $(Get-VMName $name) on $computer"
        Copy-Image $name
        $vm = New-VM -ComputerName $computer -Name (Get-VMName $name) -Generation 2 -Path $Record.folder `
            -VHDPath (Get-BootDisk $name) -SwitchName $Record.switch
    }
    Set-NodeSettings $vm $Member
    $entry.is_complete = $true
    Save-Record
}

# The VM must be off.
function Update-Node([string]$Name) {
    Write-Wrapped "Giving $Name the new image"
    Set-NodeSettings (Get-NodeVM $Name) ($Kit.nodes | Where-Object { $_.name -eq $Name })
    Copy-Image $Name
}

function Remove-Node([string]$Name) {
    $vm = Find-NodeVM $Name
    if ($vm) {
        Write-Wrapped "Removing the VM $($vm.Name)"
        Stop-Power $Name
        if ($vm.IsClustered) { Remove-ClusterGroup -VMId $vm.Id -RemoveResources -Force }
        Remove-VM -VM (Get-NodeVM $Name) -Force
    }
    if (Test-Path -LiteralPath (Get-BootDisk $Name)) { Remove-Item -LiteralPath (Get-BootDisk $Name) -Force }
    $Record.nodes = @($Record.nodes | Where-Object { $_.name -ne $Name })
    Save-Record
}

#endregion
#region VMs

# New-VM takes no notes, so a VM that has just been made is known by its place.
function Test-Own($VM) {
    if (-not $Record) { return $false }
    $VM.Notes -like "*$(Get-Mark)*" -or (-not $VM.Notes -and (Test-Inside $VM.Path $Record.folder))
}

# A cmdlet that is given this object acts on the host that has the VM now.
function Find-NodeVM([string]$Name) {
    Get-VM -ComputerName @(Get-Hosts $Record) | Where-Object { $_.Name -eq (Get-VMName $Name) -and (Test-Own $_) } |
        Select-Object -First 1
}

function Get-NodeVM([string]$Name) {
    $vm = Find-NodeVM $Name
    if (-not $vm) { throw "The node $Name has no VM. Run: .\Kit.ps1 start" }
    $vm
}

function Get-State([string]$Name) { "$((Get-NodeVM $Name).State)" }

function Assert-Running([string]$Name) {
    $state = Get-State $Name
    if ($state -ne 'Running') { throw "The node $Name is not running ($state). Run: .\Kit.ps1 start" }
}

function Get-DetachedDisks($VM) {
    $attached = @(Get-VMHardDiskDrive -VM $VM | ForEach-Object { $_.ControllerLocation })
    $SharedDisks | Where-Object { $attached -notcontains $_.Lun }
}

function Add-SharedDisks($VM) {
    foreach ($disk in @(Get-DetachedDisks $VM)) {
        Add-VMHardDiskDrive -VM $VM -ControllerType SCSI -ControllerNumber 0 -ControllerLocation $disk.Lun `
            -Path (Get-SharedDisk $disk.Name) -SupportPersistentReservations
    }
}

function Connect-Network([string]$Name) {
    $adapter = Get-VMNetworkAdapter -VM (Get-NodeVM $Name)
    if ($adapter.SwitchName -eq $Record.switch) { return }
    Connect-VMNetworkAdapter -VMNetworkAdapter $adapter -SwitchName $Record.switch
}

function Stop-Power([string[]]$Names) {
    $vms = @($Names | ForEach-Object { Get-NodeVM $_ })
    $vms | Where-Object { "$($_.State)" -like '*Saved*' } | ForEach-Object { Remove-VMSavedState -VM $_ }
    $powered = @($vms | Where-Object { "$($_.State)" -notmatch 'Off|Saved' })
    if (-not $powered) { return }
    # Without jobs, each VM would run on until the one before it is off.
    $jobs = @($powered | ForEach-Object { Stop-VM -VM $_ -TurnOff -Force -AsJob })
    Wait-Job -Job $jobs | Out-Null
    try { Receive-Job -Job $jobs | Out-Null } finally { Remove-Job -Job $jobs }
}

function Stop-PausedNodes {
    Get-MadeNodes | Where-Object { (Get-State $_) -ne 'Running' } | ForEach-Object { Stop-Power $_ }
}

# Boots a node, unless it runs with all its disks. A paused VM never resumes: the disk may have forgotten its fence.
function Start-Node([string]$Name) {
    $vm = Get-NodeVM $Name
    if ("$($vm.State)" -eq 'Running' -and -not (Get-DetachedDisks $vm)) { return }
    Write-Wrapped "Starting $Name"
    Stop-Power $Name
    if (-not (Get-Entry $Name).image_sha256) { Copy-Image $Name }
    Add-SharedDisks $vm
    Start-VM -VM $vm
}

function Stop-Nodes([string[]]$Names) {
    foreach ($name in $Names) {
        if ((Get-State $name) -ne 'Running') {
            Stop-Power $name
            continue
        }
        Write-Wrapped "Shutting $name down"
        Use-Console $name {
            param($line)
            Send-Text $line "poweroff`r"
            Read-Until $line 'Type yes to confirm: ' | Out-Null
            Send-Text $line "yes`r"
            Wait-Until "$name to be off" { (Get-State $name) -eq 'Off' }
        }
    }
}

#endregion
#region Serial lines

# A thread empties the pipe, because a guest whose output is not read can stand still. Windows compiles only C# 5.
$ReaderSource = @'
using System;
using System.Collections.Concurrent;
using System.IO;
using System.Text;
using System.Threading;

public class QuorateLineReader {
    readonly BlockingCollection<string> pieces = new BlockingCollection<string>();

    public QuorateLineReader(Stream pipe) {
        new Thread(() => Pump(pipe)) { IsBackground = true }.Start();
    }

    public bool HasEnded { get { return pieces.IsCompleted; } }

    public string Take(int waitMs) {
        var text = new StringBuilder();
        for (string piece; pieces.TryTake(out piece, text.Length == 0 ? waitMs : 0);) text.Append(piece);
        return text.ToString();
    }

    void Pump(Stream pipe) {
        var decoder = Encoding.UTF8.GetDecoder();
        var bytes = new byte[4096];
        var chars = new char[4100];
        try {
            for (int count; (count = pipe.ReadAsync(bytes, 0, bytes.Length).Result) > 0;) {
                pieces.Add(new string(chars, 0, decoder.GetChars(bytes, 0, count, chars, 0)));
            }
        } catch (Exception) {
            // A pipe that breaks or is closed has ended too.
        }
        pieces.CompleteAdding();
    }
}
'@

function Open-Line([string]$Name) {
    if (-not ('QuorateLineReader' -as [type])) { Add-Type -TypeDefinition $ReaderSource }
    $line = @{ Name = $Name; Pipe = $null; Reader = $null; Text = '' }
    Wait-Until "the console of $Name, which only one program can have open" {
        Assert-Running $Name
        $server = (Get-NodeVM $Name).ComputerName
        if ($server -eq $ThisHost) { $server = '.' }
        $arguments = $server, (Get-PipeName $Name), [IO.Pipes.PipeDirection]::InOut
        $arguments += [IO.Pipes.PipeOptions]::Asynchronous
        $line.Pipe = New-Object -TypeName IO.Pipes.NamedPipeClientStream -ArgumentList $arguments
        try { $line.Pipe.Connect(2000) } catch [TimeoutException], [IO.IOException] { $line.Pipe.Dispose() }
        $line.Pipe.IsConnected
    }
    $line.Reader = [QuorateLineReader]::new($line.Pipe)
    $line
}

# Types in small pieces, since a serial port has no flow control. The reader notices a pipe that has broken.
function Send-Text($Line, [string]$Text) {
    $bytes = [Text.Encoding]::UTF8.GetBytes($Text)
    for ($at = 0; $at -lt $bytes.Length -and $Line.Pipe.IsConnected; $at += 16) {
        try { $Line.Pipe.Write($bytes, $at, [Math]::Min(16, $bytes.Length - $at)) } catch [IO.IOException] { return }
        Start-Sleep -Milliseconds 20
    }
}

# Adds what has arrived to the text of the line, as a terminal would show it. Returns whether there was anything.
function Receive-Text($Line, [int]$WaitMs) {
    $piece = $Line.Reader.Take($WaitMs)
    $plain = ($Line.Text + $piece) -replace '\x1b\[[0-9;?=]*[A-Za-z]' -replace '\r+\n', "`n"
    $Line.Text = $plain -replace '(?m)^.*\r(?=[^\r\n])'
    $piece.Length -gt 0
}

# Takes the text up to the end of a pattern. Returns nothing if the time is over first.
function Read-Within($Line, [string]$Pattern, [int]$Seconds) {
    $clock = [Diagnostics.Stopwatch]::StartNew()
    while ($clock.Elapsed.TotalSeconds -lt $Seconds) {
        $found = [regex]::Match($Line.Text, $Pattern)
        if ($found.Success) {
            $taken = $Line.Text.Substring(0, $found.Index + $found.Length)
            $Line.Text = $Line.Text.Substring($taken.Length)
            return $taken
        }
        if ($Line.Reader.HasEnded) { throw "The console of $($Line.Name) has closed. Run: .\Kit.ps1 start" }
        Receive-Text $Line 200 | Out-Null
    }
}

function Get-LastLines([string]$Text) { ($Text -split '\n' | Select-Object -Last 15) -join "`n" }

function Read-Until($Line, [string]$Pattern, [int]$Seconds = 60) {
    $taken = Read-Within $Line $Pattern $Seconds
    if ($taken) { return $taken }
    throw "$($Line.Name) has not answered within $Seconds s. Its console shows:`n$(Get-LastLines $Line.Text)"
}

function Get-Prompt($Line) { "(?m:^)$([regex]::Escape($Line.Name))> " }
function Get-ShellPrompt($Line) { "$([regex]::Escape($Line.Name)):\S*# " }

function Send-Password($Line) {
    if (-not $Password) {
        if ([Console]::IsInputRedirected) { throw 'The console needs a password. Put it into $env:QUORATE_PASSWORD.' }
        $secret = Read-Host -AsSecureString 'Password of the console'
        $script:Password = [Net.NetworkCredential]::new('', $secret).Password
    }
    $Line.Text = ''
    Send-Text $Line "$Password`r"
    if ((Read-Until $Line 'Logged in|Wrong password').EndsWith('password')) {
        throw "$($Line.Name) has refused the password."
    }
}

# Gets to the console's prompt, from a boot, a login, a question, or a shell that was left open.
function Enter-Prompt($Line) {
    Wait-Until "the prompt of $($Line.Name)" {
        Receive-Text $Line 0 | Out-Null
        $Line.Text = ''
        # Ctrl-C alone brings one prompt. With Enter, a second one could be taken for an answer.
        Send-Text $Line "$([char]3)"
        $prompts = "(?:$(Get-Prompt $Line)|$(Get-ShellPrompt $Line)|Password: )\z"
        $seen = Read-Within $Line $prompts 3
        if (-not $seen) {
            Send-Text $Line "`r"
            return $false
        }
        if ($seen.EndsWith('# ')) { Send-Text $Line "exit`r" }
        if ($seen.EndsWith(': ')) { Send-Password $Line }
        $seen.EndsWith('> ')
    }
    Send-Text $Line "terminal length 0`r"
    Read-Until $Line "(?s)length 0.*?$(Get-Prompt $Line)" | Out-Null
}

function Use-Console([string]$Name, [scriptblock]$Work) {
    $line = Open-Line $Name
    try {
        Enter-Prompt $line
        & $Work $line
    } finally {
        $line.Pipe.Dispose()
    }
}

# Runs a command in a node's root shell. Returns its status and its lines, or with -Stream its lines as they come.
function Invoke-Shell([string]$Name, [string]$Script, [switch]$Stream) {
    Use-Console $Name {
        param($line)
        Send-Text $line "shell`r"
        Read-Until $line (Get-ShellPrompt $line) | Out-Null
        # In Base64 no character means anything to the line editor, whose lines are short.
        $encoded = [Convert]::ToBase64String([Text.Encoding]::UTF8.GetBytes($Script))
        Send-Text $line "kit=`r"
        foreach ($piece in [regex]::Matches($encoded, '.{1,400}')) {
            Read-Until $line (Get-ShellPrompt $line) | Out-Null
            Send-Text $line "kit=`${kit}$($piece.Value)`r"
        }
        Read-Until $line (Get-ShellPrompt $line) | Out-Null
        $mark = [guid]::NewGuid().ToString('N').Substring(0, 8)
        Send-Text $line "echo $mark''begin; (eval `"`$(echo `$kit | base64 -d)`") </dev/null; echo $mark''end `$?`r"
        Read-Until $line "${mark}begin\n" | Out-Null
        $lines = @()
        $end = $null
        while (-not $end) {
            $text = Read-Within $line '\n' 15
            if (-not $text) {
                Write-Host "Still running on $Name"
                continue
            }
            if ($text -match 'quorate: this is node \d+ of cluster ') { throw "$Name has reset." }
            if ($text -match "^(.*)${mark}end (\d+)") {
                $end = $Matches
                $text = $end[1]
            }
            if (-not $text) { continue }
            if ($Stream) { $text.TrimEnd("`n") } else { $lines += $text.TrimEnd("`n") }
        }
        Send-Text $line "exit`r"
        Read-Until $line "$([regex]::Escape($Name))> " | Out-Null
        if ($Stream) { $script:ExitCode = [int]$end[2] } else { @{ Status = [int]$end[2]; Lines = $lines } }
    }
}

# Returns the lines of a command that must succeed.
function Invoke-Checked([string]$Name, [string]$Script) {
    $result = Invoke-Shell $Name $Script
    if ($result.Status -ne 0) { throw "On $Name, '$Script' has failed:`n$($result.Lines -join "`n")" }
    $result.Lines
}

function Get-Json([string]$Name, [string]$Query) {
    # A log line can cut into the answer.
    foreach ($attempt in 1..3) {
        $lines = (Invoke-Shell $Name "quorate $Query --json | tr -d '\n'").Lines
        $answer = $lines | ForEach-Object { ConvertFrom-JsonLine $_ }
        if ($answer) { return $answer }
    }
    throw "On $Name, 'quorate $Query' has failed:`n$($lines -join "`n")"
}

function Format-ShellWord([string]$Word) { "'" + $Word.Replace("'", "'\''") + "'" }

function Wait-Mounted([string[]]$Names) {
    foreach ($name in $Names) {
        Write-Wrapped "Waiting until $name is a member and has mounted"
        Invoke-Checked $name "quorate wait --mounted --timeout $PatienceSeconds" | Out-Null
    }
}

function Enter-Terminal([string]$Name) {
    if ([Console]::IsInputRedirected) { throw "A console needs a keyboard. Or run: .\Kit.ps1 console $Name COMMAND" }
    $sequences = @{ UpArrow = '[A'; DownArrow = '[B'; RightArrow = '[C'; LeftArrow = '[D'; Home = '[H'; End = '[F' }
    $sequences.Delete = '[3~'
    $line = Open-Line $Name
    Write-Host "This is the console of $Name. Ctrl-] or Ctrl-5 leaves it."
    [Console]::TreatControlCAsInput = $true
    try {
        Send-Text $line "`r"
        while (-not $line.Reader.HasEnded) {
            Write-Host -NoNewline $line.Reader.Take(20)
            $typed = ''
            while ([Console]::KeyAvailable) {
                $key = [Console]::ReadKey($true)
                # Terminals send the same for Ctrl-5, which keyboards without a key for ] have too.
                $isControlFive = $key.Key -eq 'D5' -and $key.Modifiers -eq 'Control'
                if ([int]$key.KeyChar -eq 0x1d -or $isControlFive) { return }
                if ($sequences.ContainsKey("$($key.Key)")) {
                    $typed += "$([char]0x1b)$($sequences["$($key.Key)"])"
                } elseif ([int]$key.KeyChar -ne 0) {
                    $typed += $key.KeyChar
                }
            }
            Send-Text $line $typed
        }
        Write-Host "`nThe VM is off, or has moved to another host."
    } finally {
        [Console]::TreatControlCAsInput = $false
        $line.Pipe.Dispose()
        Write-Host ''
    }
}

#endregion
#region The test: the nodes ask for faults, and judge

function Request-Operator([string]$Text) {
    if (-not $CanAsk) { return 'skip only an operator can cause this on Hyper-V' }
    Write-Wrapped $Text
    do { $answer = Read-Host 'Type done when you have done that, or skip' } until ($answer -in 'done', 'skip')
    if ($answer -eq 'done') { return 'done by the operator' }
    'skip the operator has left it out'
}

function Invoke-PowerLoss($Run) {
    Write-Wrapped 'Host: power-loss'
    Stop-PausedNodes
    $cut = Request-Operator 'Cut the power of the storage, if this host can go on without it. The VMs are next.'
    Stop-Power @(Get-MadeNodes)
    if ($cut -like 'done*') {
        Request-Operator 'Switch the storage on again, and wait until the host can use it.' | Out-Null
        $Run.Notes += 'power-loss: the operator cut the power of the storage, and then the VMs were turned off.'
    } else {
        $Run.Notes += 'power-loss: only the VMs lost power. The storage and its caches did not.'
    }
    Get-MadeNodes | ForEach-Object { Start-Node $_ }
}

function Invoke-NodeFault([string]$Action, [string]$Name) {
    $vm = Get-NodeVM $Name
    $state = "$($vm.State)"
    switch ($Action) {
        'pause' { if ($state -eq 'Running') { Suspend-VM -VM $vm } }
        'resume' { if ($state -eq 'Paused') { Resume-VM -VM $vm } }
        'disconnect' { Disconnect-VMNetworkAdapter -VMNetworkAdapter (Get-VMNetworkAdapter -VM $vm) }
        'connect' { Connect-Network $Name }
        'detach-disks' {
            $shared = @(Get-VMHardDiskDrive -VM $vm | Where-Object { $_.ControllerLocation -ne 0 })
            if ($shared) { Remove-VMHardDiskDrive -VMHardDiskDrive $shared }
        }
        'attach-disks' { Start-Node $Name }
        'power-on' { Start-Node $Name }
        'shut-down' { if ($state -eq 'Running') { Stop-VM -VM $vm -Force } }
        'migrate' {
            Move-ClusterVirtualMachineRole -VMId $vm.Id -Node (Get-NextHost $vm.ComputerName) -MigrationType Live
        }
    }
}

# Causes a fault, and returns the answer.
function Invoke-Fault($Ask, $Run) {
    $names = @($Ask.nodes)
    $hasOtherHost = @(Get-ClusterHosts).Count -gt 1
    if ($Ask.action -eq 'migrate' -and -not ($Record.is_clustered -and $hasOtherHost)) {
        return Request-Operator $Ask.text
    }
    switch -Regex ($Ask.action) {
        '^(pause|resume|disconnect|connect|detach-disks|attach-disks|power-on|shut-down|migrate)$' {
            $names | ForEach-Object { Invoke-NodeFault $Ask.action $_ } | Out-Null
            return 'done'
        }
        '^power-off$' {
            Stop-Power $names
            return 'done'
        }
        '^fail-over$' {
            if ($Record.storage -ne 'csv' -or -not $hasOtherHost) { return Request-Operator $Ask.text }
            $volume = Find-SharedVolume $Record.folder
            Move-ClusterSharedVolume -Name $volume.Name -Node (Get-NextHost $volume.Owner) | Out-Null
            return 'done moved the Cluster Shared Volume to another host'
        }
        '^backup$' { return Request-Operator $Ask.text }
        '^restart-storage$' {
            if ($CanAsk) { Stop-PausedNodes }
            return Request-Operator $Ask.text
        }
    }
    'skip Kit.ps1 does not know this action'
}

function Add-Placement($Run) {
    foreach ($name in Get-MadeNodes) {
        $Run.Hosts[$name] = @(@($Run.Hosts[$name]) + (Get-NodeVM $name).ComputerName | Select-Object -Unique)
    }
}

function Save-Report($Ask, $Run) {
    Add-Placement $Run
    $lines = @($Ask.text.TrimEnd() -split '\n') + '', "Shared disks: $($StorageKinds[$Record.storage])"
    $used = @($Run.Hosts.Values | ForEach-Object { $_ } | Sort-Object -Unique)
    foreach ($computer in $used) {
        $system = Get-System $computer
        $lines += "Host ${computer}: Hyper-V of $($system.Caption), $($system.Version)"
    }
    $lines += @(Get-MadeNodes | ForEach-Object { "$_ ran on $($Run.Hosts[$_] -join ', ')" })
    if ($used.Count -eq 1) { $lines += 'All VMs ran on one host, which says nothing about fences between hosts.' }
    $file = Join-Path $PSScriptRoot 'report.txt'
    [IO.File]::WriteAllLines($file, [string[]]($lines + $Run.Notes))
    $Run.Notes | ForEach-Object { Write-Wrapped $_ }
    Write-Wrapped "The report is in $file"
    $Run.Failed = $Ask.failed
}

function Get-Answer($Ask, $Run) {
    switch ($Ask.action) {
        'state' {
            if ($Run.State) { return "done $($Run.State)" }
            return 'skip'
        }
        'confirm' {
            Write-Wrapped $Ask.text
            if ($Yes) { return "done $($Kit.name)" }
            return "done $(Read-Host 'Name of the cluster')"
        }
        'report' {
            Save-Report $Ask $Run
            return 'done'
        }
        'power-loss' {
            Invoke-PowerLoss $Run
            return ''
        }
    }
    Write-Wrapped "Host: $($Ask.action) $($Ask.nodes)"
    try {
        Invoke-Fault $Ask $Run
    } catch {
        Write-Wrapped "That has failed: $_"
        $Run.Notes += "$($Ask.action) has failed on the host: $_"
        'skip the command has failed on the host'
    }
    if ($Ask.action -eq 'migrate') { Add-Placement $Run }
}

function Receive-Message($Line, $Message, $Run) {
    switch ($Message.type) {
        'text' { Write-Wrapped $Message.text }
        'state' { $Run.State = $Message.state }
        'ask' {
            $number = "$($Message.number)"
            if (-not $Run.Answers.ContainsKey($number)) { $Run.Answers[$number] = Get-Answer $Message $Run }
            if ($Run.Answers[$number]) { Send-Text $Line "$number $($Run.Answers[$number])`r" }
        }
    }
}

# Serves one start of `cluster test`, until it has given its report, or its node has booted again.
function Invoke-TestCommand($Run, [string]$Typed) {
    Enter-Prompt $Run.Line
    Send-Text $Run.Line "$Typed`r"
    $Run.Answers = @{}
    $others = ''
    $wasCut = $false
    $silence = [Diagnostics.Stopwatch]::StartNew()
    while ($null -eq $Run.Failed) {
        $line = $Run.Line
        $hasNews = Receive-Text $line 2000
        $complete = $line.Text -split '\n'
        $line.Text = $complete[-1]
        foreach ($text in $complete | Select-Object -SkipLast 1) {
            $message = ConvertFrom-JsonLine $text
            if ($message -and $message.PSObject.Properties['type']) {
                Receive-Message $line $message $Run
                $silence.Restart()
                $wasCut = $false
            } elseif ($text.Contains('this is node ')) {
                return
            } else {
                $others = Get-LastLines "$others`n$text"
            }
        }
        if ($hasNews) { continue }
        if ($line.Reader.HasEnded) {
            # After a live migration the command goes on, so only a prompt shows that it has ended.
            $line.Pipe.Dispose()
            if ((Get-State $line.Name) -eq 'Off') { Start-Node $line.Name }
            $Run.Line = Open-Line $line.Name
            $wasCut = $true
        } elseif ($line.Text -match "(?:$(Get-Prompt $line)|Password: )\z") {
            if ($wasCut) { return }
            throw "The test has ended without a report:$others"
        } elseif ($silence.Elapsed.TotalSeconds -gt 3 * $PatienceSeconds + $Timeout) {
            throw "The test has stopped answering. Run .\Kit.ps1 start to end its faults. The console shows:$others"
        } elseif ($wasCut) {
            Send-Text $line "`r"
        }
    }
    # The command still has to read the last answer.
    Read-Within $Run.Line (Get-Prompt $Run.Line) 30 | Out-Null
}

#endregion
#region Verbs

function Initialize-Host {
    Initialize-Folder
    Initialize-Filter
    Initialize-Switch
    $SharedDisks | ForEach-Object { Initialize-SharedDisk $_.Name }
}

function Invoke-Create {
    Assert-HostReady
    Write-Wrapped "Shared disks: $($StorageKinds[$Record.storage]), in $($Record.folder)"
    Initialize-Host
    # A node with a newer configuration than the others would only wait, so `update` adds it.
    $isOutdated = @($Record.nodes | Where-Object { $_.is_complete -and $_.version -ne $Kit.version }).Count -gt 0
    $Kit.nodes | Where-Object { -not $isOutdated -or (Get-Entry $_.name) } | ForEach-Object { Initialize-Node $_ }
    Write-Wrapped "The VMs of $($Kit.name) exist."
}

function Test-Page([string]$Url) {
    $ProgressPreference = 'SilentlyContinue'
    # The proxy of a company cannot reach the kit's network.
    $proxy = [Net.WebRequest]::DefaultWebProxy
    [Net.WebRequest]::DefaultWebProxy = $null
    try {
        Invoke-WebRequest -Uri $Url -UseBasicParsing -TimeoutSec 3 | Out-Null
        $true
    } catch {
        $false
    } finally {
        [Net.WebRequest]::DefaultWebProxy = $proxy
    }
}

function Wait-Page {
    if (-not $Kit.web) { return Wait-Mounted @(Get-KeptNodes)[0] }
    $url = "http://$($Kit.web)/"
    try {
        Wait-Until $url { Test-Page $url }
    } catch {
        throw "$_ This host needs a route to that address. Ask a node: " +
            ".\Kit.ps1 console $(@(Get-KeptNodes)[0]) 'quorate status'"
    }
    Write-Wrapped "The page is at $url"
}

function Start-Nodes([string[]]$Names) {
    foreach ($name in $Names) {
        Connect-Network $name
        Start-Node $name
    }
}

function Expand-FileSystem {
    if (-not $Record.is_growth_due) { return }
    $names = @(Get-KeptNodes)
    Wait-Mounted $names
    Write-Wrapped "Growing $($Kit.directory)"
    $sectors = [long]($Record.data_bytes / 512)
    $rescan = 'cd /sys/class/scsi_disk/*:1/device && for try in $(seq 60); do echo 1 >rescan; ' +
        "[ `$(cat block/*/size) -ge $sectors ] && exit; sleep 1; done; echo 'The disk has its old size.'; false"
    $names | ForEach-Object { Invoke-Checked $_ $rescan } | Out-Null
    $grown = Invoke-Shell $names[0] "gfs2_grow $(Format-ShellWord $Kit.directory)"
    # It also fails if the new space is too small to use.
    if ($grown.Status -ne 0 -and "$($grown.Lines)" -notmatch 'has not grown') {
        throw "gfs2_grow has failed on $($names[0]):`n$($grown.Lines -join "`n")"
    }
    $Record.is_growth_due = $false
    Save-Record
}

function Invoke-Start {
    Invoke-Create
    Start-Nodes @(Get-MadeNodes)
    if ($Record.nodes | Where-Object { Test-Outdated $_ }) {
        Write-Wrapped 'The kit is newer than the VMs. To apply it, run: .\Kit.ps1 update'
    } else {
        Expand-FileSystem
    }
    Wait-Page
}

function Invoke-Console {
    $name = Get-MadeNodes | Where-Object { $_ -eq $Node }
    if (-not $name) { throw "Name one of the nodes: $(@(Get-MadeNodes) -join ', ')" }
    if ($Command) { Invoke-Shell $name $Command -Stream } else { Enter-Terminal $name }
}

function Invoke-Test {
    if (-not $Yes -and -not $CanAsk) { throw 'The test interrupts the cluster. Without a keyboard, add -Yes.' }
    $names = @(Get-MadeNodes)
    $names | ForEach-Object { Assert-Running $_ }
    Wait-Mounted $names
    $typed = 'cluster test --json'
    if ($Only) { $typed += " --only $($Only -join ',')" }
    if ($Timeout) { $typed += " --timeout $Timeout" }
    $run = @{ Line = (Open-Line $names[-1]); State = ''; Answers = @{}; Hosts = @{}; Notes = @(); Failed = $null }
    try {
        Add-Placement $run
        while ($null -eq $run.Failed) { Invoke-TestCommand $run $typed }
    } finally {
        $run.Line.Pipe.Dispose()
    }
    if ($run.Failed -gt 0) { throw "Trials that have failed: $($run.Failed). The report says what to do." }
}

function Send-Configuration([string]$Name, [string[]]$Gone) {
    $active = (Get-Json $Name 'config status').active.version
    if ($active -eq $Kit.version) { return }
    if ($active -gt $Kit.version) {
        throw "The cluster has configuration $active, and the kit only $($Kit.version). Raise its version."
    }
    Write-Wrapped "Applying configuration $($Kit.version) on $Name"
    $typed = 'config apply'
    if ($Gone) { $typed += " --is-off $($Gone -join ',')" }
    $encoded = [Convert]::ToBase64String([IO.File]::ReadAllBytes((Join-Path $PSScriptRoot 'cluster.cred')))
    Use-Console $Name {
        param($line)
        Send-Text $line "$typed`r"
        # Only this prompt hides the text, which has the cluster secret.
        Read-Until $line 'Paste now: ' | Out-Null
        Send-Text $line "$encoded.`r"
        $said = Read-Until $line "Type yes to confirm: |Paste again|$(Get-Prompt $line)"
        if (-not $said.EndsWith('confirm: ')) { throw "$Name has refused the configuration:`n$said" }
        Send-Text $line "yes`r"
        Write-Host ((Read-Until $line (Get-Prompt $line)) -replace '\A.*\n|\n.*\z')
        $said = Read-Within $line "(?s) refused: .*$(Get-Prompt $line)|Now running configuration" 5
        if ($said -match '/etc/quorate/') { $said += "`nBring that file to the VMs with an update of its own first." }
        if ($said -match ' refused: ') { throw "$Name has refused the configuration:`n$said" }
    }
    Wait-Until "configuration $($Kit.version) to be active" {
        (Get-Json $Name 'config status').active.version -eq $Kit.version
    }
}

# A failover may be under way.
function Test-PageReturns {
    $clock = [Diagnostics.Stopwatch]::StartNew()
    Wait-Until 'the page' { (Test-Page "http://$($Kit.web)/") -or $clock.Elapsed.TotalSeconds -gt 60 }
    if ($clock.Elapsed.TotalSeconds -le 60) { return $true }
    Write-Wrapped 'The page is down, so it cannot test the new image.'
    $false
}

# Lets a node with the new image serve the page. False if the cluster does not let it try.
function Confirm-Image([string]$Name) {
    Write-Wrapped "Moving the page to $Name, to try the new image"
    $clock = [Diagnostics.Stopwatch]::StartNew()
    do {
        # A node that has just mounted refuses the move for a moment.
        Invoke-Shell $Name "quorate service move --yes web $(Format-ShellWord $Name)" | Out-Null
        $web = @((Get-Json $Name 'service list').services | Where-Object { $_.name -eq 'web' })
        if (-not $web) { return $true }
        $isOwner = $web[0].owner -eq $Name
        if ($isOwner -and (Test-Page "http://$($Kit.web)/")) { return $true }
        $hasFailed = @($web[0].obstacles | Where-Object { $_.kind -eq 'failed' }).Count -gt 0
    } while (-not $hasFailed -and $clock.Elapsed.TotalSeconds -lt 20)
    if (-not $isOwner -and -not $hasFailed) { return $false }
    if ($isOwner) { Invoke-Shell $Name 'quorate service move --yes web' | Out-Null }
    throw "$Name has the new image, but does not serve the page. The other nodes keep their image. See: " +
        ".\Kit.ps1 console $Name 'quorate events'"
}

function Invoke-Update {
    Assert-HostReady
    Initialize-Host
    $kept = @(Get-KeptNodes)
    $gone = @(Get-MadeNodes | Where-Object { $kept -notcontains $_ })
    $isRunning = @(Get-MadeNodes | Where-Object { (Get-State $_) -ne 'Off' }).Count -gt 0
    $outdated = @($kept | Where-Object { Test-Outdated (Get-Entry $_) })
    if (-not $isRunning) {
        Expand-DataDisk
        $outdated | ForEach-Object { Update-Node $_ }
        $gone | ForEach-Object { Remove-Node $_ }
        return Write-Wrapped 'The VMs are up to date, and off.'
    }
    if (-not $kept) { throw 'The kit has none of the running nodes. Replace nodes a few at a time.' }
    Start-Nodes $kept
    Wait-Mounted $kept
    $wasServed = $Kit.web -and (Test-Page "http://$($Kit.web)/")
    Stop-Nodes $gone
    Send-Configuration $kept[0] $gone
    $gone | ForEach-Object { Remove-Node $_ }
    Expand-DataDisk
    Expand-FileSystem
    $Kit.nodes | ForEach-Object { Initialize-Node $_ }
    Start-Nodes @(Get-KeptNodes)
    Wait-Mounted @(Get-KeptNodes | Where-Object { $outdated -notcontains $_ })
    $isProofDue = $Kit.web -and $outdated -and ($wasServed -or (Test-PageReturns))
    if ($isProofDue) {
        $services = @((Get-Json $kept[0] 'service list').services)
        if ($services | Where-Object { $_.name -eq 'web' -and $_.tainted -and $outdated -contains $_.owner }) {
            throw 'The page cannot move until the disks have worked for ten minutes. Run the update again then.'
        }
        $owners = @($services | ForEach-Object { $_.owner })
        # The node that serves keeps its image until another one has proven the new one.
        $idle = @($outdated | Where-Object { $owners -notcontains $_ })
        $outdated = $idle + @($outdated | Where-Object { $idle -notcontains $_ })
        $current = @(Get-KeptNodes | Where-Object { $outdated -notcontains $_ })
        if ($outdated -and $current) { $isProofDue = -not (Confirm-Image $current[0]) }
    }
    foreach ($name in $outdated) {
        Stop-Nodes $name
        Update-Node $name
        Start-Node $name
        Wait-Mounted $name
        if ($isProofDue) { $isProofDue = -not (Confirm-Image $name) }
    }
    Wait-Page
}

# After a crash the totals that df shows can be wrong. That harms nothing, and fsck checks them last.
$FsckScript = @'
blockdev --flushbufs "$device"
{ errors=$(fsck.gfs2 -n "$device" 2>&1 >&3); } 3>&1 && exit 0
echo "$errors"
echo "$errors" | grep -q 'statfs file is wrong' &&
    ! echo "$errors" | grep -qvE '^$|statfs (file|values)|^(blocks|free|dinodes):'
'@ -replace '\r'

function Invoke-Check {
    $names = @(Get-MadeNodes)
    $names | ForEach-Object { Assert-Running $_ }
    Wait-Mounted $names
    $first = $names[0]
    $directory = Format-ShellWord $Kit.directory
    $device = Invoke-Checked $first "df -P $directory" | ForEach-Object { [regex]::Match($_, '^/dev/\S+').Value }
    $services = @((Get-Json $first 'service list').services | Where-Object { $_.enabled } | ForEach-Object { $_.name })
    $unmounted = @()
    try {
        foreach ($service in $services) {
            Write-Wrapped "Stopping the service $service"
            Invoke-Checked $first "quorate service stop --yes $(Format-ShellWord $service)" | Out-Null
        }
        foreach ($name in $names) {
            Write-Wrapped "Unmounting $($Kit.directory) on $name"
            Invoke-Checked $name "quorate fs umount --timeout $PatienceSeconds $directory" | Out-Null
            $unmounted += $name
        }
        Invoke-Shell $first "device=$(-join $device)`n$FsckScript" -Stream
        foreach ($name in $names) {
            if ((Invoke-Shell $name "mountpoint -q $directory").Status -ne 0) { continue }
            $unmounted = @($unmounted | Where-Object { $_ -ne $name })
            throw "$name has mounted during the check, so the result means nothing. Run it again."
        }
    } finally {
        foreach ($name in $unmounted) {
            Write-Wrapped "Mounting $($Kit.directory) on $name"
            Invoke-Checked $name "quorate fs mount --timeout $PatienceSeconds $directory" | Out-Null
        }
        foreach ($service in $services) {
            Write-Wrapped "Starting the service $service"
            Invoke-Checked $first "quorate service start --yes $(Format-ShellWord $service)" | Out-Null
        }
    }
    if ($ExitCode -ne 0) { throw "fsck.gfs2 has found errors in $($Kit.directory), and has changed nothing." }
    Write-Wrapped "$($Kit.directory) is sound."
}

function Invoke-Stop {
    Stop-PausedNodes
    Stop-Nodes @(Get-MadeNodes)
    Write-Wrapped 'All nodes are off.'
}

function Invoke-Remove {
    if (-not $Record) { return Write-Wrapped 'This kit has made nothing here.' }
    Assert-NoProblem @(Get-AccessProblems)
    if (-not $Yes) {
        if (-not $CanAsk) { throw 'This deletes the VMs and their data. Without a keyboard, add -Yes.' }
        Write-Wrapped "This deletes the VMs of $($Kit.name), and all data in $($Record.folder)."
        if ((Read-Host 'Name of the cluster') -cne $Kit.name) { throw 'That is another name. Nothing was removed.' }
    }
    foreach ($entry in @($Record.nodes)) { Remove-Node $entry.name }
    if (Test-Path -LiteralPath $Record.folder) { Remove-Item -LiteralPath $Record.folder -Recurse -Force }
    if ($Record.is_own_switch) {
        $own = Find-Switch $Record.switch $ThisHost | Where-Object { $_.Notes -eq (Get-Mark) }
        $adapters = @(Get-VM | ForEach-Object { Get-VMNetworkAdapter -VM $_ })
        $users = @($adapters | Where-Object { $_.SwitchName -eq $Record.switch })
        if ($own -and $users) {
            throw "The VM '$($users[0].VMName)' uses the switch '$($Record.switch)'. Disconnect it, and remove again."
        }
        if ($own) { Remove-VMSwitch -VMSwitch $own -Force }
    }
    if ($Record.has_attached_filter -and (Test-FilterAttached)) {
        # Detaching would cut off the shared disks of any other VM on that volume.
        Write-Wrapped "svhdxflt stays attached until the next boot, or: fltmc detach svhdxflt $(Get-FilterVolume)"
    }
    Remove-Item -LiteralPath $RecordFile -Force
    Write-Wrapped "Removed $($Kit.name). The kit itself is still in $PSScriptRoot"
}

#endregion

try {
    if (-not $Verb) { throw 'Name a verb: create, start, console, test, update, check, stop or remove.' }
    if ($Node -and $Verb -ne 'console') { throw "$Verb takes no node. See: Get-Help .\Kit.ps1" }
    Read-Kit
    if ($Verb -notin 'create', 'start', 'remove') {
        Assert-Created
        Assert-NoProblem @(Get-AccessProblems)
    }
    & "Invoke-$Verb"
} catch {
    Write-Verbose $_.ScriptStackTrace
    Write-Wrapped "Kit.ps1: $_"
    exit 1
}
exit $ExitCode
