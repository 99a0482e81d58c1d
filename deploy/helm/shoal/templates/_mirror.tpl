{{/* Turns the value `mirror` into a cluster, a pool and a site, as if the user had written them. The user's own
pools.mirror and sites.mirror have precedence. It changes .Values, so every template that reads
cluster.enabled, pools or sites includes it first. A repetition changes nothing. */}}
{{- define "shoal.mirror" -}}
{{- /* An upgrade with --reuse-values may lack the value. */ -}}
{{- $mirror := .Values.mirror | default dict -}}
{{- with $mirror.distribution -}}
{{- $listed := $mirror.registries | default (list "...") -}}
{{- $names := list -}}
{{- range $listed -}}
{{- if eq . "..." -}}
{{- /* The exact names of the preset registry. */ -}}
{{- $names = concat $names (list "docker.io" "ghcr.io" "quay.io" "registry.k8s.io" "gcr.io" "mcr.microsoft.com" "public.ecr.aws" "nvcr.io") -}}
{{- else -}}
{{- $names = append $names (splitList "=" . | first | lower) -}}
{{- end -}}
{{- end -}}
{{- $options := get (include "shoal.distributions" $ | fromYaml) . -}}
{{- $_ := set $options "registries" (uniq $names) -}}
{{- with $mirror.fallback }}{{ $_ := set $options "fallback" . }}{{ end -}}
{{- $pod := dict "tolerations" (list (dict "operator" "Exists")) "priorityClassName" "system-node-critical" -}}
{{- $pool := dict "perMachine" true "registryMirror" $options "pod" $pod -}}
{{- $site := dict "preset" "registry" "hosts" (list "127.0.0.1") "registries" $listed -}}
{{- range $key, $usual := dict "pools" $pool "sites" $site -}}
{{- $_ := set $.Values $key (mergeOverwrite (dict "mirror" $usual) (get $.Values $key | default dict)) -}}
{{- end -}}
{{- $_ := set $.Values.cluster "enabled" true -}}
{{- end -}}
{{- end -}}

{{/* The registryMirror of each distribution. values.schema.json lists the same names. */}}
{{- define "shoal.distributions" -}}
aks: {}
bottlerocket: {runtime: Manual}
canonical: {hostsDir: /etc/containerd/hosts.d}
containerd: {}
cri-o: {runtime: CRI-O}
eks: {}
gke: {hostsDir: /etc/containerd/hosts.d}
k3s: {hostsDir: /var/lib/rancher/k3s/agent/etc/containerd/certs.d}
openshift: {runtime: CRI-O}
talos: {hostsDir: /etc/cri/conf.d/hosts}
{{- end -}}
