# Prometheus alerting rules. Scrape all nodes of a cluster as one job, with any name. The metrics are
# listed in spec/metrics.md. Severity `page` means that clients are affected, and `ticket` means that
# they may be affected later.
groups:
  - name: pico
    rules:
      - alert: PicoNodeGone
        expr: up == 0 and on (job, instance) last_over_time(pico_ready[1d])
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"
          description: The process has exited, or Prometheus cannot reach its admin port.

      - alert: PicoNodeNotReady
        expr: pico_ready == 0
        for: 3m               # a node is also not ready while it drains during a graceful shutdown
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: The process is running, but /ready returns 503, so load balancers skip the node.

      - alert: PicoNobodyReady
        expr: sum by (job) (pico_ready) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "No node in {{ $labels.job }} is ready"

      - alert: PicoAllNodesDown
        # Dead nodes have no metrics, and service discovery may remove their targets, so this looks
        # for jobs that had metrics within a day. After that day, the second part keeps the alert
        # firing for as long as the job has targets and all of them are down.
        expr: |
          count by (job) (last_over_time(pico_ready[1d])) unless count by (job) (pico_ready)
          or max by (job) (up) == 0 and on (job) ALERTS{alertname="PicoAllNodesDown"}
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "All nodes in {{ $labels.job }} are down or unreachable"
          description: The processes have exited, or Prometheus cannot reach their admin ports.

      - alert: PicoRequestsFail
        # Excludes client errors. Requires more than one request per second, because at lower rates a
        # single client that requests a missing endpoint could trigger the alert.
        expr: |
          sum by (job) (rate(pico_requests_failed_total{code=~"no_upstream|upstream_lost|service_unreachable|bad_response|upstream_timeout|overloaded|draining|internal|verifier_unavailable"}[5m]))
            > 0.02 * sum by (job) (rate(pico_requests_accepted_total[5m]))
          and sum by (job) (rate(pico_requests_accepted_total[5m])) > 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanize }} requests per second are failing in {{ $labels.job }}"
          description: Check the code label of pico_requests_failed_total, and look it up in spec/errors.md.

      - alert: PicoClusterInPieces
        expr: min by (job) (pico_cluster_nodes{state="alive"}) < count by (job) (pico_ready == 1)
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "Cluster {{ $labels.job }} is partitioned"
          description: >-
            Some nodes return no_upstream for endpoints that other nodes serve. Check cluster.join,
            the cluster keys, and that the gossip port is open between all nodes for UDP and TCP.

      - alert: PicoNodeDied
        expr: max by (job) (increase(pico_gossip_deaths_total[10m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "A node in {{ $labels.job }} was declared dead"
          description: "Run `pico status nodes` to identify the node. A graceful shutdown does not trigger this alert."

      - alert: PicoGossipBehind
        expr: pico_gossip_behind_logs > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is missing endpoint updates from other nodes"

      - alert: PicoLinksFail
        expr: pico_links{state="avoided"} > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot forward requests to some nodes"
          description: Gossip reaches these nodes, but TCP connections to their gossip port fail.

      - alert: PicoTunnelsAreCut
        # Fires if the mean tunnel lifetime is under five minutes, ignoring normal closes and drains.
        expr: |
          sum by (job) (rate(pico_tunnels_closed_total{code!~"closed|draining"}[10m])) * 300
            > sum by (job) (pico_tunnels)
          and sum by (job) (pico_tunnels) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Agents in {{ $labels.job }} are repeatedly losing their tunnels"
          description: >-
            A proxy or load balancer in front of the nodes may be closing connections after a fixed
            time, such as 30 s. See docs/deploy/proxies.

      - alert: PicoConnectionsDropped
        expr: increase(pico_connections_dropped_total[5m]) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is dropping connections because of a limit"
          description: Raise proxy.limit.connections and the file descriptor limit, or add nodes.

      - alert: PicoWorkerStuck
        expr: pico_workers_silent > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "A worker on {{ $labels.instance }} is not responding"
          description: Requests on this worker are stalled. Restart the node, and report a bug with its log.

      - alert: PicoCertificateNotRenewed
        # A quarter of the certificate's lifetime or 14 days remain, whichever is less. For an
        # automatic certificate, it is an eighth.
        expr: pico_certificate_renew_by_seconds < time()
        labels: { severity: ticket }
        annotations:
          summary: "The renewal of a certificate for port {{ $labels.port }} on {{ $labels.instance }} is overdue"
          description: Find the certificate with pico status certificates, and check what renews it.

      - alert: PicoCertificateEnds
        # Half of that time remains. Nodes before version 0.1.2 report only the expiry time.
        expr: |
          pico_certificate_expiry_seconds - time()
            < (pico_certificate_expiry_seconds - pico_certificate_renew_by_seconds) / 2
          or (pico_certificate_expiry_seconds - time() < 7 * 86400 unless pico_certificate_renew_by_seconds)
        labels: { severity: page }
        annotations:
          summary: "A certificate for port {{ $labels.port }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Find the certificate with pico status certificates, and renew it.

      - alert: PicoAcmeFailing
        # All nodes report the same names, so the cluster gets one alert.
        expr: max by (job) (sum without (state) (pico_acme_certificates{state=~"pending|failing|expired"})) > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Pico cannot obtain or renew the certificates of {{ $value }} names"
          description: Existing certificates stay in use. pico status certificates shows the names and the errors.

      - alert: PicoNodeIsolated
        expr: pico_isolated > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot join the cluster"
          description: The node lacks the other nodes' endpoints and revocations. pico status shows why.

      - alert: PicoClockSkew
        expr: pico_clock_skew_seconds != 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's"
          description: The node may reject valid tokens or accept expired ones. Check NTP.

      - alert: PicoStorageFailing
        expr: pico_storage_failing > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot store its state"
          description: A restart may lose revocations and certificates. Check the log and the free disk space.

      - alert: PicoRevocationsNearlyFull
        expr: pico_revocations > 0.8 * pico_revocations_limit
        labels: { severity: ticket }
        annotations:
          summary: "The revocation list of {{ $labels.instance }} is nearly full"
          description: Use pico revoke remove for revocations whose tokens have expired.

      - alert: PicoFilesUnusable
        expr: pico_files_unusable > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} failed to reload a changed file"
          description: >-
            The previous rules, keys or certificates remain in effect, but the node would fail to
            restart. Check the log for the cause, and fix the file.
