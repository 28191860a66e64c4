# Add to public-values.yaml on Azure Kubernetes Service. Not run on AKS.
# The Standard Load Balancer allows 300 inbound rules per cluster, and each public port takes two.
server:
  service:
    annotations:
      # In minutes. The default of 4 is shorter than proxy.timeout.idle.
      service.beta.kubernetes.io/azure-load-balancer-tcp-idle-timeout: "15"
  config:
    # Leaves the load balancer's health probes time to notice that a pod is stopping.
    drain-delay: 20s
