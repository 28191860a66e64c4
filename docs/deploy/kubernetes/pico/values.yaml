# The Pico container image. Build it with docs/deploy/package and push it to your registry.
image: registry.example.com/pico:0.2.0
imagePullSecrets: []

server:
  # Number of nodes. Set to 0 to install only an agent.
  replicas: 3
  # Sets up what `pico init DOMAIN` does: automatic HTTPS for this domain and all names under it,
  # agents on port 443, and tokens for agents and operators. Requires acceptTerms and secrets.tokens.
  # Implies storage.enabled.
  domain: ""
  # Set to true to agree to the terms of service of the CA, which is Let's Encrypt by default.
  acceptTerms: false
  storage:
    # Runs the nodes as a StatefulSet that keeps revocations, tenants and rules on persistent volumes.
    # With secrets.tokens, it also makes the admin port require a token, which `pico revoke` needs.
    enabled: false
    # The volume of each node. An empty class selects the cluster's default. Kubernetes does not
    # allow these two values to change after the installation.
    size: 1Gi
    className: ""
  # Configuration for `pico server` (spec/configuration.md). Write dotted keys as nested maps.
  # `helm install` sets cluster.name to RELEASE.NAMESPACE, and upgrades keep the name. With
  # `helm template` or Argo CD, the name is `pico` unless you set it here.
  config: {}
  # For each port, a list of rules that accept tokens from identity providers (docs/tokens.md#tokens-from-an-identity-provider-oidc).
  tokenRules:
    upstream: []
    proxy: []
    admin: []
  # The contents of proxy.endpoints-file: custom domains and access control (docs/rules.md).
  # If the proxy port is on a private network, one rule lets its clients call every HTTP endpoint:
  #   endpointRules:
  #     - { endpoint: '*', networks: [10.0.0.0/8] }
  # That rule also limits public endpoints to those networks, and a TCP endpoint without tokens needs
  # a rule of its own (docs/cluster.md#admit-every-client-of-a-private-network).
  endpointRules: []
  # Mounts the pod's token and the API server's CA in /var/run/secrets/kubernetes.io/serviceaccount.
  # An issuer rule needs both to fetch the keys of this Kubernetes cluster.
  automountServiceAccountToken: false
  # An existing ServiceAccount for the pods. The default is the namespace's default account.
  serviceAccountName: ""
  # Names of existing Kubernetes Secrets.
  secrets:
    # Required. Its `keys` entry holds the cluster keys, from `pico keygen`.
    cluster: pico-cluster
    # Optional. Its `keys` entry holds the token signing keys, from a separate `pico keygen` run.
    # If set, agents must present a token signed with one of these keys.
    tokens: ""
    # Optional. A TLS Secret with `tls.crt` and `tls.key`, such as cert-manager creates. Enables TLS
    # on the proxy and upstream ports.
    tls: ""
  # The Service that exposes the proxy and upstream ports. It lists each number in config.proxy.ports
  # twice, for TCP and UDP, so keep those within your load balancer's limit.
  service:
    # LoadBalancer and NodePort require secrets.tokens or tokenRules.upstream.
    type: ClusterIP
    annotations: {}
    # The default is Local, which preserves the addresses of clients for allowlists and quotas.
    externalTrafficPolicy: ""
    # Selects the implementation of a LoadBalancer. It cannot change after the installation.
    loadBalancerClass: ""
    # Also exposes the public ports in config.proxy.tcp and config.proxy.udp.
    fixedPorts: true
    # Confirms that the upgrade to this revision runs with --force. The chart asks for this value
    # if Helm cannot apply a change of ports otherwise.
    forcedRevision: 0
  # An Ingress for the proxy port. ../ingress-values.yaml is a complete example.
  ingress:
    enabled: false
    className: ""
    annotations:
      # ingress-nginx would repeat a PUT or DELETE that a node may have received.
      nginx.ingress.kubernetes.io/proxy-next-upstream: "off"
    hosts: []
    # The TLS Secret with the certificate for the hosts.
    tlsSecret: ""
  # An HTTPRoute of the Gateway API for the proxy port, as an alternative to the Ingress.
  httpRoute:
    enabled: false
    # The Gateways, such as [{ name: public, namespace: gateways }].
    parentRefs: []
    annotations: {}
    hostnames: []
    # Envoy-based Gateways abort a response after 15 s unless this is { request: 0s }. GKE's Gateway
    # rejects a route with timeouts.
    timeouts: {}
  podAnnotations: {}
  podLabels: {}
  affinity: {}
  resources:
    requests: { cpu: 100m, memory: 64Mi }
  # Additional volumes and mounts, in the format of a pod specification, for other files that the
  # configuration names. Mount them outside /etc/pico.
  extraVolumes: []
  extraVolumeMounts: []

agent:
  # The services to expose, each with an `endpoint` ID and the service's `addr`. If the list is
  # empty, no agent is installed. An HTTP endpoint is closed unless its listener has
  # `access: { public: true }` or a protection, or an endpoint rule admits clients.
  listeners: []
  replicas: 2
  # Configuration for `pico agent start`. connect.url defaults to the server of this Helm release,
  # or with `server.replicas: 0` to the server of the invite in secrets.token.
  config: {}
  # If set, the agent presents a service account token for this audience instead of secrets.token.
  tokenAudience: ""
  # An existing ServiceAccount for the pods. The default is the namespace's default account.
  serviceAccountName: ""
  # Names of existing Kubernetes Secrets.
  secrets:
    # Optional. Its `token` entry holds an invite, or a token from `pico token create`.
    token: ""
    # Optional. Its `ca.crt` entry holds the private CA that issued the server's certificate.
    ca: ""
  podAnnotations: {}
  podLabels: {}
  affinity: {}
  resources:
    requests: { cpu: 50m, memory: 32Mi }
  # Additional volumes and mounts, in the format of a pod specification, for other files that the
  # configuration names. Mount them outside /etc/pico.
  extraVolumes: []
  extraVolumeMounts: []
