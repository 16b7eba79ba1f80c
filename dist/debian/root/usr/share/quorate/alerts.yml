# Rules for Prometheus; /usr/share/doc/quorate/guide/monitoring.md says how to use them.
# The agent has waited before it counts a reason, so they need no `for`.
groups:
  - name: quorate
    rules:
      - alert: QuorateCritical
        expr: quorate_health_reason{health="critical"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.reason }} on {{ $labels.instance }}; run `quorate status` there"
      - alert: QuorateDegraded
        expr: quorate_health_reason{health="degraded"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.reason }} on {{ $labels.instance }}; run `quorate status` there"
      # An agent that hangs, or does not run, leaves the old file. A reboot may take ten minutes.
      - alert: QuorateSilent
        expr: time() - node_textfile_mtime_seconds{file=~".*quorate.prom"} > 600
        labels: {severity: warning}
        annotations:
          summary: "no agent answers on {{ $labels.instance }}; run `quorate check` there"
      # The other nodes tell of one that is gone, but nobody tells of all. With several clusters, write one for each.
      - alert: QuorateGone
        expr: absent(time() - node_textfile_mtime_seconds{file=~".*quorate.prom"} < 120)
        labels: {severity: critical}
        annotations:
          summary: no node of the cluster reports
