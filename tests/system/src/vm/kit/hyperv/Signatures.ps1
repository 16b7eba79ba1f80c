# Turns the table in cmdlets.txt into functions, so that PowerShell itself binds and checks each call.

$PlainTypes = 'String', 'Boolean', 'Byte', 'Int32', 'Int64', 'UInt32', 'UInt64', 'Guid', 'TimeSpan', 'Version',
    'Hashtable', 'PSObject'

# An object of Hyper-V is a PSObject that has its type's name.
function Format-Type([string]$Type, [string]$Values) {
    if ($Values) { return "[ValidateSet('$($Values.Replace(',', "','"))')][string]" }
    if (-not $Type) { return '[switch]' }
    if ($Type -eq 'StringCollection') { return '[string[]]' }
    $element = $Type.Replace('[]', '')
    if ($element -in $PlainTypes) { return "[$Type]" }
    "[ValidateScript({ `$_.PSObject.TypeNames -contains '$element' })][$($Type.Replace($element, 'psobject'))]"
}

function Format-Function([string]$Cmdlet, [string[]]$Sets) {
    $places = [ordered]@{}
    $types = @{}
    $binding = 'PositionalBinding = $false'
    for ($set = 0; $set -lt $Sets.Count; $set++) {
        $head, $words = -split $Sets[$set]
        if ($head.EndsWith('*')) { $binding += ", DefaultParameterSetName = '$set'" }
        foreach ($word in $words) {
            if ($word -notmatch '^(?<name>\w+)(?<must>!)?(@(?<at>\d))?(:(?<type>.+)|=(?<allowed>.+))?$') {
                throw "cmdlets.txt: $Cmdlet has the odd parameter $word"
            }
            $place = "ParameterSetName = '$set'"
            if ($Matches.must) { $place += ', Mandatory' }
            if ($Matches.at) { $place += ", Position = $($Matches.at)" }
            $places[$Matches.name] += "[Parameter($place)]"
            $types[$Matches.name] = Format-Type $Matches.type $Matches.allowed
        }
    }
    $parameters = $places.Keys | ForEach-Object { "$($places[$_])$($types[$_])`$$_" }
    "function $Cmdlet { [CmdletBinding($binding)] param($($parameters -join ','))
        Invoke-StandIn '$Cmdlet' `$PSBoundParameters }"
}

# Returns the sets of each cmdlet.
function Read-Signatures([string]$File) {
    $sets = (Get-Content -Raw -LiteralPath $File) -replace '(?m)^#.*' -replace '\n +', ' ' -split '\n' -ne ''
    $sets | Group-Object { [regex]::Match($_, '^[\w-]+').Value } -AsHashTable -AsString
}
