{{/* Nonempty if each node has a persistent volume. */}}
{{- define "pico.isPersistent" -}}
{{- if or .Values.server.domain (.Values.server.storage | default dict).enabled }}true{{ end }}
{{- end }}

{{/* Nonempty if server.config decides who can read the status. */}}
{{- define "pico.hasOwnAdminAccess" -}}
{{- $given := .Values.server.config | default dict }}
{{- range list "bind-addr" "remote-status" }}
{{- if or (hasKey ($given.admin | default dict) .) (hasKey $given (printf "admin.%s" .)) }}true{{ end }}
{{- end }}
{{- end }}

{{/* The nodes' configuration file. With server.domain, it has the keys that `pico init` writes. */}}
{{- define "pico.serverConfig" -}}
{{- $server := .Values.server }}
{{- $given := $server.config | default dict }}
{{- /* An empty section would replace the chart's address and tokens for agents. */}}
{{- if not $given.upstream }}
{{- $given = omit $given "upstream" }}
{{- end }}
{{- $config := dict
  "admin" (dict "bind-addr" ":8003")
  "gossip" (dict "bind-addr" ":8004")
  "cluster" (dict
    "name" (include "pico.clusterName" .)
    "join" (list (printf "%s-nodes:8004" .Release.Name))
    "keys-file" "/etc/pico/cluster.keys")
}}
{{- if $server.secrets.tls }}
{{- $tls := dict "cert" "/etc/pico/tls.crt" "key" "/etc/pico/tls.key" }}
{{- $config = merge $config (dict "proxy" (dict "tls" $tls) "upstream" (dict "tls" (deepCopy $tls))) }}
{{- end }}
{{- $auth := dict "auth" (dict "keys-file" "/etc/pico/tokens.keys") }}
{{- if $server.secrets.tokens }}
{{- $config = merge $config (dict "upstream" (deepCopy $auth)) }}
{{- end }}
{{- if include "pico.isPersistent" . }}
{{- $_ := set $config "state-dir" "/var/lib/pico/state" }}
{{- /* `pico revoke` needs admin.auth. Without volumes, it stays off for existing Prometheus jobs. */}}
{{- if $server.secrets.tokens }}
{{- $config = merge $config (dict "admin" (deepCopy $auth)) }}
{{- end }}
{{- end }}
{{- with $server.domain }}
{{- if ne (toString $server.acceptTerms) "true" }}
{{- fail "server.domain requires server.acceptTerms=true, with which you agree to the CA's terms of service" }}
{{- end }}
{{- if not $server.secrets.tokens }}
{{- fail "server.domain requires server.secrets.tokens, or anyone could register endpoints" }}
{{- end }}
{{- $config = merge $config (dict
  "acme" (dict
    "domains" (list . (printf "*.%s" .))
    "accept-terms" true
    "dns" (dict "bind-addr" ":8053"))
  "proxy" (dict
    "redirect-addr" ":8080"
    "redirect-port" 443
    "public-url" (printf "https://*.%s" .)
    "agents" true
    "tenant-api" true)
  "upstream" (dict "bind-addr" "127.0.0.1:8002"))
}}
{{- if (($given.acme).dns).command }}
{{- $_ := unset $config.acme "dns" }}
{{- end }}
{{- else }}
{{- /* Without this key and without tokens, a node would refuse the agents in other pods. */}}
{{- $config = merge $config (dict "upstream" (dict "bind-addr" ":8002")) }}
{{- end }}
{{- range $port, $rules := $server.tokenRules }}
{{- if $rules }}
{{- $config = merge $config (dict $port (dict "auth" (dict "rules-file" (printf "/etc/pico/%s-rules.yaml" $port)))) }}
{{- end }}
{{- end }}
{{- if $server.endpointRules }}
{{- $config = merge $config (dict "proxy" (dict "endpoints-file" "/etc/pico/endpoints.yaml")) }}
{{- end }}
{{- toYaml (mergeOverwrite $config (deepCopy $given)) }}
{{- end }}

{{/* Fails if agents could register from outside the Kubernetes cluster without authentication. */}}
{{- define "pico.checkAgentPorts" -}}
{{- $server := .Values.server }}
{{- $config := include "pico.serverConfig" . | fromYaml }}
{{- $upstream := $config.upstream | default dict }}
{{- $proxy := $config.proxy | default dict }}
{{- $auth := $upstream.auth | default dict }}
{{- if not (or (get $auth "keys-file") (get $auth "rules-file") (include "pico.requiresCertificate" $upstream)) }}
{{- $remedy := "or anyone could register endpoints; set server.secrets.tokens or server.tokenRules.upstream" }}
{{- $type := toString $server.service.type }}
{{- $isPublic := has $type (list "LoadBalancer" "NodePort") }}
{{- $isLoopback := get $upstream "bind-addr" | toString | regexMatch "^(127\\.|localhost:|\\[::1\\])" }}
{{- if and $isPublic (not $isLoopback) }}
{{- fail (printf "a Service of type %s requires authentication for agents, %s" $type $remedy) }}
{{- end }}
{{- $hasRoute := or ($server.ingress | default dict).enabled ($server.httpRoute | default dict).enabled }}
{{- $hasAgents := eq (toString $proxy.agents | lower) "true" }}
{{- if and (or $isPublic $hasRoute) $hasAgents (not (include "pico.requiresCertificate" $proxy)) }}
{{- fail (printf "proxy.agents on a published port requires authentication for agents, %s" $remedy) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Nonempty if a port, given as its section of the configuration, requires client certificates. */}}
{{- define "pico.requiresCertificate" -}}
{{- $tls := .tls | default dict }}
{{- if and (get $tls "client-ca") (ne (get $tls "client-auth" | toString | lower) "optional") }}true{{ end }}
{{- end }}

{{/*
The default for cluster.name. Pod addresses are reused, so two releases with the same name and keys
could merge. A new installation therefore gets a name of its own. An existing installation keeps its
name, because nodes with different names ignore each other during a rolling update.

Without access to the API server, as in `helm template`, every lookup is empty. The installation may
then exist already, so it gets the name that nodes use by default.
*/}}
{{- define "pico.clusterName" -}}
{{- $namespace := .Release.Namespace }}
{{- $installed := lookup "v1" "ConfigMap" $namespace (printf "%s-server" .Release.Name) }}
{{- if $installed }}
{{- dig "data" "server.yaml" "" $installed | fromYaml | dig "cluster" "name" "pico" }}
{{- else if and .Release.IsInstall (lookup "v1" "ConfigMap" $namespace "") }}
{{- $name := printf "%s.%s" .Release.Name $namespace }}
{{- gt (len $name) 64 | ternary (printf "%s-%s" (trunc 55 $name) (sha256sum $name | trunc 8)) $name }}
{{- else }}
{{- "pico" }}
{{- end }}
{{- end }}
