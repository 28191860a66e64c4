# Prometheus alerting rules for Pico 0.1.5 or later. Scrape all nodes of a cluster as one job, with any
# name. Severity `page` means that clients are affected, and `ticket` means that they may be affected
# later.
groups:
  # A node that is absent cannot report its problems.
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

      - alert: PicoClusterInPieces
        expr: min by (job) (pico_cluster_nodes{state="alive"}) < count by (job) (pico_ready == 1)
        for: 3m
        labels: { severity: page }
        annotations:
          summary: "Cluster {{ $labels.job }} is partitioned"
          description: >-
            Some nodes return no_upstream for endpoints that other nodes serve. Check cluster.join,
            the cluster keys, and that the gossip port is open between all nodes for UDP and TCP.

  # These alerts read the list of problems that `pico status` shows. spec/problems.md has the kinds.
  - name: pico-problems
    rules:
      - alert: PicoRequestsFail
        # Counts the requests that fail because of an error in the list, except for the services' own
        # 5xx responses. Unknown names and stopped agents are not errors. Requires more than one
        # request per second, because at lower rates a single client could trigger the alert.
        expr: |
          sum by (job) (pico_problem_failed_requests{severity="error", reason!="service_5xx"}) / 300
            > 0.02 * sum by (job) (rate(pico_requests_accepted_total[5m]))
          and sum by (job) (rate(pico_requests_accepted_total[5m])) > 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanize }} requests per second are failing in {{ $labels.job }}"
          description: pico status names the endpoints and the causes.

      - alert: PicoAgentsStopped
        expr: |
          sum by (job) (pico_problem_failed_requests{kind="stopped"}) / 300
            > 0.5 * sum by (job) (rate(pico_requests_accepted_total[5m]))
          and sum by (job) (rate(pico_requests_accepted_total[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Most requests in {{ $labels.job }} are for endpoints whose agents have shut down"
          description: pico status names the endpoints.

      - alert: PicoNodeDied
        expr: max by (job) (pico_problems{kind="node_dead"})
        labels: { severity: ticket }
        annotations:
          summary: "A node in {{ $labels.job }} was declared dead"
          description: pico status names the node. If the node is gone for good, run pico node forget.

      - alert: PicoCrashLoop
        # A single server without a state directory cannot remember its crashes.
        expr: |
          max by (job) (pico_problems{kind="crash_loop"})
          or max by (job) (changes(process_start_time_seconds[10m]) >= 5 and on (job, instance) pico_ready)
        labels: { severity: page }
        annotations:
          summary: "A node in {{ $labels.job }} keeps crashing"
          description: pico status names the node. Look for the cause at the end of its earlier logs.

      - alert: PicoGossipBehind
        expr: sum without (kind, severity, reason) (pico_problems{kind="routes_outdated"})
        for: 4m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is missing endpoint updates from other nodes"

      - alert: PicoLinksFail
        expr: sum without (kind, severity, reason) (pico_problems{kind="node_unreachable"})
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot forward requests to some nodes"
          description: Gossip reaches these nodes, but TCP connections to their gossip port fail, or their cluster keys differ. pico status names them.

      - alert: PicoTunnelsAreCut
        expr: sum by (job) (pico_problems{kind="tunnels_cut"})
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Agents in {{ $labels.job }} are repeatedly losing their tunnels"
          description: >-
            A proxy or load balancer in front of the nodes may be closing connections after a fixed
            time, such as 30 s. See docs/deploy/proxies.

      - alert: PicoConnectionsDropped
        expr: sum without (kind, severity) (pico_problems{kind="limit_reached", severity="error"})
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is refusing clients because of the limit {{ $labels.reason }}"
          description: Raise the limit, or add nodes. pico status has the details.

      - alert: PicoWorkerStuck
        expr: sum without (kind, severity, reason) (pico_problems{kind="worker_stuck"})
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "A worker on {{ $labels.instance }} is not responding"
          description: Requests on this worker are stalled. Restart the node, and report a bug with its log.

      - alert: PicoCertificateNotRenewed
        # A quarter of the certificate's lifetime or 14 days remain, whichever is less. For an
        # automatic certificate, it is an eighth.
        expr: |
          sum without (kind, severity, reason) (
            label_replace(pico_problems{kind="certificate"}, "port", "$1", "reason", "(.*)")
          )
        labels: { severity: ticket }
        annotations:
          summary: "The renewal of a certificate for port {{ $labels.port }} on {{ $labels.instance }} is overdue"
          description: Find the certificate with pico status certificates, and check what renews it.

      - alert: PicoCertificateEnds
        # Half of that time remains.
        expr: |
          pico_certificate_expiry_seconds - time() and on (job, instance, port)
            label_replace(pico_problems{kind="certificate", severity="error"}, "port", "$1", "reason", "(.*)")
        labels: { severity: page }
        annotations:
          summary: "A certificate for port {{ $labels.port }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Find the certificate with pico status certificates, and renew it.

      - alert: PicoAcmeFailing
        # All nodes report the same names, so the cluster gets one alert.
        expr: max by (job) (sum without (severity) (pico_problems{kind="renewal_failing"}))
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "Pico cannot obtain or renew the certificates of {{ $value }} names"
          description: Existing certificates stay in use. pico status certificates shows the names and the errors.

      - alert: PicoNodeIsolated
        expr: sum without (kind, severity, reason) (pico_problems{kind="not_joined"})
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot join the cluster"
          description: The node lacks the other nodes' endpoints and revocations. pico status shows why.

      - alert: PicoClockSkew
        # Every node lists the problem. The first metric selects the node whose clock is wrong.
        expr: pico_clock_skew_seconds != 0 and on (job, instance) pico_problems{kind="clock_skew"}
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's"
          description: The node may reject valid tokens or accept expired ones. Check NTP.

      - alert: PicoStorageFailing
        expr: sum without (kind, severity, reason) (pico_problems{kind="storage_failing"})
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot store its state"
          description: A restart may lose revocations and certificates. Check the log, the disk and its free space.

      - alert: PicoRevocationsNearlyFull
        expr: sum without (kind, severity, reason) (pico_problems{kind="revocations_full"})
        labels: { severity: ticket }
        annotations:
          summary: "The revocation list of {{ $labels.instance }} is nearly full"
          description: Use pico revoke remove for revocations whose tokens have expired.

      - alert: PicoFilesUnusable
        expr: sum without (kind, severity, reason) (pico_problems{kind=~"reload_failed|file_not_loaded"})
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} cannot load a file"
          description: >-
            The file's previous contents remain in effect. If it has never loaded, its endpoints admit
            nobody. Check the log for the cause, and fix the file.

      - alert: PicoProblem
        # The remaining problems of the server itself. Those of single endpoints and agents are left
        # to their owners, unless they fail enough requests for PicoRequestsFail.
        expr: |
          max by (job, kind) (pico_problems{
            kind=~"seed_silent|rules_missing|connections_full|usage_full|restart_needed|objects_not_enforced|port_unavailable|port_contested|denylist_empty"
          })
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}"
          description: pico status has the details and the fix.
