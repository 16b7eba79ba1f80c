# For `promtool test rules`. tests/it/cli/health.rs checks that the agent has these series.
rule_files:
  - ../../../dist/debian/root/usr/share/quorate/alerts.yml
tests:
  - interval: 1m
    input_series:
      - series: 'quorate_health_reason{reason="data-disk",health="critical",instance="a"}'
        values: 0 1 0
      - series: 'quorate_health_reason{reason="node-offline",health="degraded",instance="a"}'
        values: 0 0 1
      - series: 'node_textfile_mtime_seconds{file="/var/lib/node_exporter/quorate.prom",instance="a"}'
        values: 0 60 120x20
    alert_rule_test:
      - {eval_time: 0m, alertname: QuorateCritical}
      - eval_time: 1m
        alertname: QuorateCritical
        exp_alerts:
          - exp_labels: {severity: critical, reason: data-disk, health: critical, instance: a}
            exp_annotations: {summary: "data-disk on a; run `quorate status` there"}
      - {eval_time: 1m, alertname: QuorateDegraded}
      - {eval_time: 2m, alertname: QuorateCritical}
      - eval_time: 2m
        alertname: QuorateDegraded
        exp_alerts:
          - exp_labels: {severity: warning, reason: node-offline, health: degraded, instance: a}
            exp_annotations: {summary: "node-offline on a; run `quorate status` there"}
      - {eval_time: 12m, alertname: QuorateSilent}
      - eval_time: 13m
        alertname: QuorateSilent
        exp_alerts:
          - exp_labels: {severity: warning, file: /var/lib/node_exporter/quorate.prom, instance: a}
            exp_annotations: {summary: "no agent answers on a; run `quorate check` there"}
      - {eval_time: 3m, alertname: QuorateGone}
      - eval_time: 5m
        alertname: QuorateGone
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: no node of the cluster reports}
