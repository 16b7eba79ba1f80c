# The other parts of Windows that Kit.ps1 uses.

function whoami.exe {
    $global:LASTEXITCODE = 0
    if ($args[0] -eq '/user') { return '"User Name","SID"', '"lab\admin","S-1-5-21-1-2-3-500"' }
    '"Group Name","Type","SID"', "`"Mandatory Label`",`"Label`",`"S-1-16-$($Facts.is_elevated ? 12288 : 8192)`""
}

function icacls.exe([string]$Folder) {
    $words = $args
    Use-Registry { $Registry.Access[$Folder] = "$words" }
    $global:LASTEXITCODE = [int](-not (Test-Path -LiteralPath $Folder))
}

function fltmc.exe([string]$Verb) {
    $global:LASTEXITCODE = 0
    Use-Registry {
        switch ($Verb) {
            'filters' { 'svhdxflt  0  135100  0' }
            'instances' { if ($Registry.HasFilter) { 'svhdxflt  135100  svhdxflt  0' } }
            'attach' { $Registry.HasFilter = $true }
            default { $global:LASTEXITCODE = 1 }
        }
    }
}

function Get-CimInstance([string]$ClassName, [string]$Filter, [string]$ComputerName) {
    if ($ClassName -eq 'Win32_SystemDriver') { return [pscustomobject]@{ Name = 'svhdxflt' } }
    Assert-That ($ClassName -eq 'Win32_OperatingSystem') "there is no class $ClassName"
    [pscustomobject]@{
        Caption = 'Stand-ins on QEMU, not Windows'; Version = '10.0.14393'; BuildNumber = '14393'; ProductType = 3
        FreePhysicalMemory = [uint64]$Facts.free_memory_kib
    }
}

# Linux has no such attributes.
function Get-Item([string]$LiteralPath, [switch]$Force) {
    $item = Microsoft.PowerShell.Management\Get-Item -LiteralPath $LiteralPath -Force
    $attributes = $item.Attributes
    if ($item.Name -in $Facts.sparse_files) { $attributes = [IO.FileAttributes]::SparseFile }
    [pscustomobject]@{ Attributes = $attributes; Written = $item.LastWriteTimeUtc }
}

function Invoke-WebRequest([uri]$Uri, [switch]$UseBasicParsing, [int]$TimeoutSec) {
    Assert-That $UseBasicParsing 'Windows PowerShell would need Internet Explorer'
    Send-Order page -Details @{ url = "$Uri" }
}

# A named pipe exists only on its VM's host. On Linux the same class opens a Unix socket, here that of QEMU.
function New-Object([string]$TypeName, [object[]]$ArgumentList, [string]$ComObject) {
    if ($ComObject -eq 'Scripting.FileSystemObject') {
        return [pscustomobject]@{ AvailableSpace = $Facts.free_bytes } |
            Add-Member -PassThru ScriptMethod GetDriveName { '/' } |
            Add-Member -PassThru ScriptMethod GetDrive { $this }
    }
    Assert-That ($TypeName -eq 'IO.Pipes.NamedPipeClientStream') "there is no type $TypeName$ComObject"
    $server, $name, $direction, $options = $ArgumentList
    $vm = Use-Registry { $Registry.VMs.Values | Where-Object Pipe -EQ "\\.\pipe\$name" }
    Assert-That ($vm.Host -eq ($server -eq '.' ? $ThisHost : $server)) "$server has no pipe $name"
    $Pipes[$vm.Id] = [IO.Pipes.NamedPipeClientStream]::new('.', $vm.Socket, $direction, $options)
    $Pipes[$vm.Id]
}
