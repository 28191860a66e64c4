{{/*
The fixed and public ports of a node's configuration, as a YAML list of Service ports. Like the node,
it skips the node's own numbers in proxy.ports, so that a range never exposes the admin port.
*/}}
{{- define "pico.endpointPorts" -}}
{{- $proxy := .proxy | default dict }}
{{- $loopback := "^(127\\.|localhost:|\\[::1\\])" }}
{{- $taken := dict }}
{{- /* Any section can be null, which `dig` does not accept. */}}
{{- range list
  (get $proxy "bind-addr" | default ":8001")
  (get $proxy "redirect-addr")
  (get (.upstream | default dict) "bind-addr" | default ":8002")
  (get (.admin | default dict) "bind-addr" | default ":8003")
  (get (.gossip | default dict) "bind-addr" | default ":8004")
  (include "pico.dnsAddress" .)
}}
{{- $_ := set $taken (toString . | regexFind "[0-9]+$") true }}
{{- end }}

{{- range $protocol := list "tcp" "udp" }}
{{- $entries := get $proxy $protocol | default list }}
{{- range kindIs "slice" $entries | ternary $entries (list $entries) }}
{{- /* An entry is a mapping, or a string in the syntax of the flag. */}}
{{- $address := toString . | regexFind "bind-addr=[^,]*" | trimPrefix "bind-addr=" }}
{{- if kindIs "map" . }}
{{- $address = get . "bind-addr" | toString }}
{{- end }}
{{- $port := regexFind "[0-9]+$" $address }}
{{- $_ := set $taken $port true }}
{{- if and (int $port) (not (regexMatch $loopback $address)) }}
- { name: fixed-{{ $protocol }}-{{ $port }}, port: {{ $port }}, protocol: {{ upper $protocol }} }
{{- end }}
{{- end }}
{{- end }}

{{- /* A Service has no port ranges. `join` also accepts a single string or number. */}}
{{- range $proxy.ports | default list | join "," | nospace | splitList "," | compact }}
{{- $range := splitList ":" . | last | splitList "-" }}
{{- range untilStep (first $range | int) (last $range | add1 | int) 1 }}
{{- if not (hasKey $taken (toString .)) }}
{{- $_ := set $taken (toString .) true }}
- { name: tcp-{{ . }}, port: {{ . }}, protocol: TCP }
- { name: udp-{{ . }}, port: {{ . }}, protocol: UDP }
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* The address of the DNS responder in a node's configuration, if it has one. */}}
{{- define "pico.dnsAddress" -}}
{{- get ((.acme).dns | default dict) "bind-addr" | default "" }}
{{- end }}

{{/* The Service's port for clients. */}}
{{- define "pico.clientPort" -}}
{{- if or .Values.server.domain .Values.server.secrets.tls }}443{{ else }}80{{ end }}
{{- end }}

{{/* All ports of the Service, as a YAML list. */}}
{{- define "pico.servicePorts" -}}
{{- $server := .Values.server }}
{{- $config := include "pico.serverConfig" . | fromYaml }}
{{- $ports := list (dict "name" "clients" "port" (include "pico.clientPort" . | int) "protocol" "TCP") }}
{{- if $server.domain }}
{{- $ports = append $ports (dict "name" "redirect" "port" 80 "protocol" "TCP") }}
{{- if include "pico.dnsAddress" $config }}
{{- $ports = append $ports (dict "name" "dns" "port" 53 "protocol" "TCP") }}
{{- $ports = append $ports (dict "name" "dns-udp" "port" 53 "protocol" "UDP") }}
{{- end }}
{{- else }}
{{- $ports = append $ports (dict "name" "agents" "port" 8002 "protocol" "TCP") }}
{{- end }}
{{- $listed := dict }}
{{- range concat $ports (include "pico.endpointPorts" $config | fromYamlArray) }}
{{- $key := printf "%v/%s" .port .protocol }}
{{- $isHidden := and (hasPrefix "fixed-" .name) (not (dig "fixedPorts" true $server.service)) }}
{{- if not (or $isHidden (hasKey $listed $key)) }}
{{- $_ := set $listed $key true }}
- { name: {{ .name }}, port: {{ .port }}, protocol: {{ .protocol }}{{ if not (regexMatch "[0-9]$" .name) }}, targetPort: {{ .name }}{{ end }} }
{{- end }}
{{- end }}
{{- end }}

{{/*
The numbers that an upgrade without --force would leave with the wrong protocols, separated by spaces.

A client-side patch identifies a Service's ports by number alone. It cannot add a number for both TCP
and UDP, or change one half of such a pair. Helm 3 always patches that way, and so does Helm 4 for a
release that Helm 3 has installed.
*/}}
{{- define "pico.unpatchablePorts" -}}
{{- $service := lookup "v1" "Service" .Release.Namespace .Release.Name }}
{{- $isServerSide := false }}
{{- range dig "metadata" "managedFields" list $service }}
{{- if and (eq .operation "Apply") (hasPrefix "helm" .manager) }}
{{- $isServerSide = not (hasPrefix "v3." $.Capabilities.HelmVersion.Version) }}
{{- end }}
{{- end }}
{{- $isForced := eq (int .Values.server.service.forcedRevision) (int .Release.Revision) }}
{{- if and $service (not $isServerSide) (not $isForced) }}
{{- $installed := include "pico.protocols" $service.spec.ports | fromJson }}
{{- range $port, $wanted := include "pico.servicePorts" . | fromYamlArray | include "pico.protocols" | fromJson }}
{{- $current := get $installed $port | default list }}
{{- if ne (len $wanted | eq 2) (len $current | eq 2) }}{{ $port }} {{ end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Maps each number in a list of Service ports to its protocols, as JSON. */}}
{{- define "pico.protocols" -}}
{{- $protocols := dict }}
{{- range . }}
{{- $port := toString .port }}
{{- $_ := set $protocols $port (append (get $protocols $port | default list) .protocol) }}
{{- end }}
{{- toJson $protocols }}
{{- end }}

{{/* Explains how to apply the ports that pico.unpatchablePorts found, at the revision .revision and with the Helm version .helm. */}}
{{- define "pico.forceAdvice" -}}
Helm cannot patch a Service port that has both TCP and UDP ({{ trim .ports | abbrev 60 }}). Repeat the upgrade with: {{ ternary "--force" "--force-replace" (hasPrefix "v3." .helm) }} --set server.service.forcedRevision={{ .revision }}
{{- end }}

{{/* The parts of a node's configuration that can give one number both protocols. */}}
{{- define "pico.portSettings" -}}
{{- list (pick (.proxy | default dict) "ports" "tcp" "udp") (include "pico.dnsAddress" .) | toJson }}
{{- end }}
