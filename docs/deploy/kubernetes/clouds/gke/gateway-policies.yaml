# The health check and timeout for GKE's Gateway. Apply this file in the release's namespace.
# The Service has the name of the release. Not run on GKE.
#
# Enable server.httpRoute without `timeouts`, set server.config.drain-delay to 20s, and let Google's
# health checks reach port 8003. In proxy.trusted-proxies, list the ranges of Google's proxies and
# the load balancer's public address.
apiVersion: networking.gke.io/v1
kind: HealthCheckPolicy
metadata:
  name: pico
spec:
  targetRef: { group: "", kind: Service, name: pico }
  default:
    checkIntervalSec: 5
    timeoutSec: 5
    unhealthyThreshold: 2
    config:
      type: HTTP
      httpHealthCheck:
        # The pod's admin port, which the Service does not expose.
        portSpecification: USE_FIXED_PORT
        port: 8003
        requestPath: /ready
---
apiVersion: networking.gke.io/v1
kind: GCPBackendPolicy
metadata:
  name: pico
spec:
  targetRef: { group: "", kind: Service, name: pico }
  default:
    # The default of 30 s would close every tunnel after that time.
    timeoutSec: 86400
