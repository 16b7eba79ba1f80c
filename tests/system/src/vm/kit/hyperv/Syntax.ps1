# Fails if a script has what Windows PowerShell 5.1 lacks, as far as the parser shows it. It cannot see .NET's methods.
param([Parameter(Mandatory)][string]$File)

$ErrorActionPreference = 'Stop'
$newerTokens = 'QuestionMark', 'QuestionQuestion', 'QuestionQuestionEquals', 'QuestionDot', 'QuestionLBracket',
    'AndAnd', 'OrOr', 'Clean'
$newerParameters = 'AdditionalChildPath', 'AsArray', 'AsByteStream', 'AsHashtable', 'LeafBase', 'MaskInput',
    'NoProxy', 'Parallel', 'SkipHttpErrorCheck', 'Stable', 'Top'
$newerVariables = 'IsWindows', 'IsLinux', 'IsCoreCLR', 'PSStyle'

$tokens = $null
$errors = $null
$tree = [Management.Automation.Language.Parser]::ParseFile($File, [ref]$tokens, [ref]$errors)

function Expand-Tokens($Tokens) {
    foreach ($token in $Tokens) {
        $token
        Expand-Tokens $token.NestedTokens
    }
}

$found = @($errors) + @(Expand-Tokens $tokens | Where-Object {
    "$($_.Kind)" -in $newerTokens -or $_.ParameterName -in $newerParameters -or $_.Name -in $newerVariables -or
        ($_.Kind -eq 'StringExpandable' -and $_.Text -cmatch '`(e|u\{)') -or
        ($_.Kind -eq 'Number' -and $_.Text -match '^0b|^\d+(u|ul|s|us|y|uy|n)$')
})
$found += $tree.FindAll({
    param($node)
    $node -is [Management.Automation.Language.CommandAst] -and $node.GetCommandName() -eq 'Join-Path' -and
        $node.CommandElements.Count -gt 3
}, $true)
$faults = @($found | ForEach-Object { "line $($_.Extent.StartLineNumber): $($_.Extent.Text) $($_.Message)" })

# Without a byte order mark, 5.1 reads a script in the system's code page. Nor can its lines begin with a pipe.
$oddLines = @(Select-String -LiteralPath $File -Pattern '[^\x20-\x7e]|^\s*\|')
$faults += @($oddLines | ForEach-Object { "line $($_.LineNumber): $($_.Line)" })
$faults | ForEach-Object { [Console]::Error.WriteLine($_) }
exit [int]($faults.Count -gt 0)
