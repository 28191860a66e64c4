# The Pico container image. Build it with docs/deploy/package and push it to your registry.
image: registry.example.com/pico:0.1.5
imagePullSecrets: []

server:
  # Number of nodes. Set to 0 to install only an agent.
  replicas: 3
  # Sets up what `pico init DOMAIN` does: automatic HTTPS for this domain and all names under it,
  # agents on port 443, and tokens for agents and operators. Requires acceptTerms and secrets.tokens.
  # The nodes then form a StatefulSet, and keep their certificates on persistent volumes.
  domain: ""
  # Set to true to agree to the terms of service of the CA, which is Let's Encrypt by default.
  acceptTerms: false
  # The volume of each node, if `domain` is set. An empty class selects the cluster's default.
  storage: { size: 1Gi, className: "" }
  # Configuration for `pico server` (spec/configuration.md). Write dotted keys as nested maps.
  # `helm install` sets cluster.name to RELEASE.NAMESPACE, and upgrades keep the name. With
  # `helm template` or Argo CD, the name is `pico` unless you set it here.
  config: {}
  # For each port, a list of rules that accept tokens from identity providers (docs/tokens.md).
  tokenRules:
    upstream: []
    proxy: []
    admin: []
  # The contents of proxy.endpoints-file: custom domains and access control (docs/access.md).
  endpointRules: []
  # Mounts the pod's token and the API server's CA in /var/run/secrets/kubernetes.io/serviceaccount.
  # A token rule needs both to fetch the keys of this Kubernetes cluster.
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
  # The Service that exposes the proxy and upstream ports. It also lists each port in the range
  # config.proxy.ports, so keep that range within your load balancer's limit.
  service:
    type: ClusterIP
    annotations: {}
  resources:
    requests: { cpu: 100m, memory: 64Mi }
  # Additional volumes and mounts, in the format of a pod specification, for other files that the
  # configuration names. Mount them outside /etc/pico.
  extraVolumes: []
  extraVolumeMounts: []

agent:
  # The services to expose, each with an `endpoint` ID and the service's `addr`. If the list is
  # empty, no agent is installed.
  listeners: []
  replicas: 2
  # Configuration for `pico agent start`. connect.url defaults to the server of this Helm release.
  config: {}
  # If set, the agent presents a service account token for this audience instead of secrets.token.
  tokenAudience: ""
  # An existing ServiceAccount for the pods. The default is the namespace's default account.
  serviceAccountName: ""
  # Names of existing Kubernetes Secrets.
  secrets:
    # Optional. Its `token` entry holds the agent's token, from `pico token create`.
    token: ""
    # Optional. Its `ca.crt` entry holds the private CA that issued the server's certificate.
    ca: ""
  resources:
    requests: { cpu: 50m, memory: 32Mi }
  # Additional volumes and mounts, in the format of a pod specification, for other files that the
  # configuration names. Mount them outside /etc/pico.
  extraVolumes: []
  extraVolumeMounts: []
