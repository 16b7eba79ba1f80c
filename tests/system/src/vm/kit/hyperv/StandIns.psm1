# Plays two hosts of Hyper-V for Kit.ps1, on QEMU. This proves the script's logic, and nothing about Hyper-V.
#
# $env:FACTS says what the hosts are like; see hosts.rs. The VMs belong to the test, which takes orders on a socket.

$ErrorActionPreference = 'Stop'
$Facts = ConvertFrom-Json $env:FACTS
$RegistryFile = $Facts.registry
# The last pipe that was opened to each VM.
$Pipes = @{}

. "$PSScriptRoot/Signatures.ps1"
. "$PSScriptRoot/Cmdlets.ps1"
. "$PSScriptRoot/Windows.ps1"

$Registry = @{
    VMs = @{}; Disks = @{}; ResetAt = @{}; Access = @{}; HasFilter = $false; VolumeOwner = $ThisHost
    Switches = @{ cluster = @{ Notes = ''; Hosts = $Hosts } }
    Addresses = @{ Ethernet = '192.0.2.7/24' }
}
if (Test-Path -LiteralPath $RegistryFile) {
    $Registry = Get-Content -Raw -LiteralPath $RegistryFile | ConvertFrom-Json -AsHashtable
}

function Use-Registry([scriptblock]$Work) {
    try { & $Work } finally { [IO.File]::WriteAllText($RegistryFile, (ConvertTo-Json $Registry -Depth 5)) }
}

function Send-Order([string]$Order, $VM, [hashtable]$Details = @{}) {
    $socket = [IO.Pipes.NamedPipeClientStream]::new($Facts.socket)
    try {
        $socket.Connect(60000)
        $line = ConvertTo-Json ($Details + @{ order = $Order; mac = $VM.Mac }) -Compress -Depth 3
        $socket.Write([Text.Encoding]::UTF8.GetBytes("$line`n"))
        $answer = [IO.StreamReader]::new($socket).ReadLine() | ConvertFrom-Json
    } finally {
        $socket.Dispose()
    }
    Assert-That (-not $answer.Err) $answer.Err
    if ($null -ne $answer.Ok) { $answer.Ok }
}

# QEMU has no shutdown service, so the test types `poweroff` on the console, which takes one client at a time.
function Stop-Guest($VM) {
    Assert-State $VM Running
    if ($Pipes[$VM.Id]) { $Pipes[$VM.Id].Dispose() }
    Send-Order shut-down $VM
}

function Invoke-StandIn([string]$Cmdlet, $p) {
    $work, $understood = $Behaviour[$Cmdlet]
    $p.Keys | ForEach-Object { Assert-That ($_ -in -split $understood) "$Cmdlet -$_ has no stand-in" }
    Assert-That $Facts.is_elevated "$Cmdlet needs an administrator"
    Use-Registry $work
}

$signatures = Read-Signatures "$PSScriptRoot/cmdlets.txt"
$cmdlets = $signatures.Keys | Where-Object { $Facts.has_module -or $_ -notmatch '-(VM|VHD)' }
. ([scriptblock]::Create(($cmdlets | ForEach-Object { Format-Function $_ $signatures[$_] }) -join "`n"))
Export-ModuleMember -Function ($cmdlets + '*.exe', 'Get-CimInstance', 'Get-Item', 'Invoke-WebRequest', 'New-Object')
