# promtool test rules alerts-test.yaml
#
# These tests check the delays, labels and texts. .ci/alerts checks the conditions with real nodes.
rule_files: [alerts.yaml]
evaluation_interval: 30s

tests:
  - name: a healthy cluster fires no alerts, even during a rolling restart
    interval: 30s
    input_series:
      - { series: 'up{job="pico", instance="1"}', values: "1x20 0 1x20" }
      - { series: 'pico_ready{job="pico", instance="1"}', values: "1x18 0 0 _ 1x20" }
      - { series: 'pico_ready{job="pico", instance="2"}', values: "1x41" }
      - { series: 'pico_cluster_nodes{job="pico", instance="1", state="alive"}', values: "2x20 _ 2x20" }
      - { series: 'pico_cluster_nodes{job="pico", instance="2", state="alive"}', values: "2x20 1 2x20" }
      - { series: 'pico_requests_accepted_total{job="pico", instance="2"}', values: "0+3000x41" }
      - { series: 'pico_problem_failed_requests{job="pico", instance="2", kind="offline", severity="error"}', values: "30x41" }
      - { series: 'pico_problem_failed_requests{job="pico", instance="2", kind="stopped", severity="warning"}', values: "9000x41" }
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="2", port="proxy"}', values: "2592000x41" }
    alert_rule_test: &silent
      - { eval_time: 11m, alertname: PicoNodeGone }
      - { eval_time: 11m, alertname: PicoNodeNotReady }
      - { eval_time: 11m, alertname: PicoNobodyReady }
      - { eval_time: 11m, alertname: PicoAllNodesDown }
      - { eval_time: 19m, alertname: PicoRequestsFail }
      - { eval_time: 19m, alertname: PicoAgentsStopped }
      - { eval_time: 19m, alertname: PicoClusterInPieces }
      - { eval_time: 19m, alertname: PicoNodeDied }
      - { eval_time: 19m, alertname: PicoTunnelsAreCut }
      - { eval_time: 19m, alertname: PicoCertificateEnds }

  - name: a target that is not Pico fires no alerts when it is down
    interval: 30s
    input_series:
      - { series: 'up{job="other", instance="1"}', values: "0x40" }
    alert_rule_test: *silent

  - name: cluster failures fire alerts
    interval: 30s
    input_series:
      - { series: 'up{job="pico", instance="1"}', values: "1x10 0x30" }
      - { series: 'pico_ready{job="pico", instance="1"}', values: "1x10 _x30" }
      - { series: 'pico_ready{job="pico", instance="2"}', values: "1x40" }
      - { series: 'pico_ready{job="pico", instance="3"}', values: "1x40" }
      - { series: 'pico_cluster_nodes{job="pico", instance="2", state="alive"}', values: "1x40" }
      - { series: 'pico_cluster_nodes{job="pico", instance="3", state="alive"}', values: "2x40" }
      - { series: 'pico_problems{job="pico", instance="3", kind="node_dead"}', values: "_x30 1x10" }
      - { series: 'pico_requests_accepted_total{job="pico", instance="2"}', values: "0+3000x40" }
      - { series: 'pico_problem_failed_requests{job="pico", instance="2", kind="offline", severity="error"}', values: "3000x40" }
      - { series: 'pico_problems{job="pico", instance="2", kind="tunnels_cut"}', values: "1x40" }
      - { series: 'pico_problems{job="pico", instance="2", kind="certificate", severity="error", reason="proxy"}', values: "1x40" }
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="2", port="proxy"}', values: "87540x40" }
    alert_rule_test:
      - eval_time: 19m
        alertname: PicoNodeGone
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations:
              summary: 1 is down or unreachable
              description: The process has exited, or Prometheus cannot reach its admin port.
      - eval_time: 19m
        alertname: PicoRequestsFail
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations:
              summary: 10 requests per second are failing in pico
              description: pico status names the endpoints and the causes.
      - eval_time: 19m
        alertname: PicoClusterInPieces
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations:
              summary: Cluster pico is partitioned
              description: >-
                Some nodes return no_upstream for endpoints that other nodes serve. Check cluster.join,
                the cluster keys, and that the gossip port is open between all nodes for UDP and TCP.
      - eval_time: 19m
        alertname: PicoNodeDied
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: A node in pico was declared dead
              description: pico status names the node. If the node is gone for good, run pico node forget.
      - eval_time: 19m
        alertname: PicoTunnelsAreCut
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: Agents in pico are repeatedly losing their tunnels
              description: >-
                A proxy or load balancer in front of the nodes may be closing connections after a fixed
                time, such as 30 s. See docs/deploy/proxies.
      - eval_time: 19m
        alertname: PicoCertificateEnds
        exp_alerts:
          - exp_labels: { job: pico, instance: "2", port: proxy, severity: page }
            exp_annotations:
              summary: A certificate for port proxy on 2 expires in 1d 0h 0m 0s
              description: Find the certificate with pico status certificates, and renew it.

  - name: problems that a node reports about itself fire alerts
    interval: 30s
    input_series:
      - { series: 'pico_ready{job="pico", instance="1"}', values: "0x40" }
      - { series: 'pico_problems{job="pico", instance="1", kind="routes_outdated"}', values: "1x40" }
      - { series: 'pico_problems{job="pico", instance="1", kind="node_unreachable"}', values: "1x40" }
      - { series: 'pico_problems{job="pico", instance="1", kind="limit_reached", severity="error", reason="ulimit -n"}', values: "1x40" }
      - { series: 'pico_problems{job="pico", instance="1", kind="worker_stuck"}', values: "1x40" }
      - { series: 'pico_problems{job="pico", instance="1", kind="restart_needed"}', values: "1x40" }
      - { series: 'process_start_time_seconds{job="pico", instance="1"}', values: "0+30x40" }
    alert_rule_test:
      - eval_time: 19m
        alertname: PicoNodeNotReady
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations:
              summary: 1 is not ready
              description: The process is running, but /ready returns 503, so load balancers skip the node.
      - eval_time: 19m
        alertname: PicoNobodyReady
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations: { summary: No node in pico is ready }
      - eval_time: 19m
        alertname: PicoGossipBehind
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations: { summary: 1 is missing endpoint updates from other nodes }
      - eval_time: 19m
        alertname: PicoLinksFail
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: ticket }
            exp_annotations:
              summary: 1 cannot forward requests to some nodes
              description: Gossip reaches these nodes, but TCP connections to their gossip port fail, or their cluster keys differ. pico status names them.
      - eval_time: 19m
        alertname: PicoConnectionsDropped
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", reason: ulimit -n, severity: page }
            exp_annotations:
              summary: 1 is refusing clients because of the limit ulimit -n
              description: Raise the limit, or add nodes. pico status has the details.
      - eval_time: 19m
        alertname: PicoCrashLoop
        exp_alerts:
          - exp_labels: { job: pico, severity: page }
            exp_annotations:
              summary: A node in pico keeps crashing
              description: pico status names the node. Look for the cause at the end of its earlier logs.
      - eval_time: 19m
        alertname: PicoProblem
        exp_alerts:
          - exp_labels: { job: pico, kind: restart_needed, severity: ticket }
            exp_annotations:
              summary: pico has the problem restart_needed
              description: pico status has the details and the fix.
      - eval_time: 19m
        alertname: PicoWorkerStuck
        exp_alerts:
          - exp_labels: { job: pico, instance: "1", severity: page }
            exp_annotations:
              summary: A worker on 1 is not responding
              description: Requests on this worker are stalled. Restart the node, and report a bug with its log.

  - name: a cluster without live nodes pages until a node returns
    interval: 30s
    input_series:
      - { series: 'up{job="static", instance="1"}', values: "1x10 0x3000 1x10" }
      - { series: 'pico_ready{job="static", instance="1"}', values: "1x10 stale _x3000 1x10" }
      # Service discovery removes this target.
      - { series: 'up{job="pods", instance="2"}', values: "1x10 stale" }
      - { series: 'pico_ready{job="pods", instance="2"}', values: "1x10 stale" }
    promql_expr_test:
      - expr: &down count by (job) (ALERTS{alertname="PicoAllNodesDown", alertstate="firing", severity="page"})
        eval_time: 7m
        exp_samples: [{ labels: '{job="static"}', value: 1 }, { labels: '{job="pods"}', value: 1 }]
      - { expr: *down, eval_time: 25h, exp_samples: [{ labels: '{job="static"}', value: 1 }] }
      - { expr: *down, eval_time: 25h8m, exp_samples: [] }

  - name: a failing renewal fires one alert for the cluster, and a brief failure fires none
    interval: 5m
    input_series:
      - { series: 'pico_problems{job="pico", instance="1", kind="renewal_failing"}', values: "1x3 stale _x3 2x12" }
      - { series: 'pico_problems{job="pico", instance="2", kind="renewal_failing"}', values: "1x3 stale _x3 2x12" }
    alert_rule_test:
      - { eval_time: 15m, alertname: PicoAcmeFailing }
      - { eval_time: 60m, alertname: PicoAcmeFailing }
      - eval_time: 75m
        alertname: PicoAcmeFailing
        exp_alerts:
          - exp_labels: { job: pico, severity: ticket }
            exp_annotations:
              summary: Pico cannot obtain or renew the certificates of 2 names
              description: Existing certificates stay in use. pico status certificates shows the names and the errors.

  - name: an overdue renewal is a ticket at first, and later also a page
    interval: 5m
    input_series:
      # A certificate for 8 hours, whose renewal is overdue after 6 hours.
      - { series: 'pico_certificate_expiry_seconds{job="pico", instance="1", port="proxy"}', values: "28800x110" }
      - { series: 'pico_problems{job="pico", instance="1", kind="certificate", severity="warning", reason="proxy"}', values: "_x72 1x11 stale" }
      - { series: 'pico_problems{job="pico", instance="1", kind="certificate", severity="error", reason="proxy"}', values: "_x84 1x26" }
    promql_expr_test:
      - { expr: &severities count by (severity) (ALERTS), eval_time: 5h55m, exp_samples: [] }
      - { expr: *severities, eval_time: 6h55m, exp_samples: [{ labels: '{severity="ticket"}', value: 1 }] }
      - expr: *severities
        eval_time: 7h5m
        exp_samples: &both [{ labels: '{severity="ticket"}', value: 1 }, { labels: '{severity="page"}', value: 1 }]
      - { expr: *severities, eval_time: 9h, exp_samples: *both }
