{{/* Helpers for the job that updates the CRDs. */}}

{{/* Annotations of the objects that Helm creates for the job and deletes once the job has succeeded. The
pods of a failed job remain, with their logs. Helm creates the objects by WEIGHT, lowest first. */}}
{{- define "shoal.hook" -}}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: {{ . | quote }}
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end -}}

{{/* Not empty if the API server's CRDs differ from the chart's. Without a server to query, an upgrade is
assumed to need the update. */}}
{{- define "shoal.outdated" -}}
{{- if and .Values.operator.enabled .Values.crds.upgrade -}}
{{- range $path, $_ := .Files.Glob "crds/*.yaml" -}}
{{- $ours := $.Files.Get $path | fromYaml -}}
{{- $there := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $ours.metadata.name -}}
{{- if $there -}}
{{- include "shoal.kept" (list $ $there) -}}
{{- if ne (toJson $ours.spec.versions) (toJson $there.spec.versions) -}}outdated {{ end -}}
{{- else if $.Release.IsUpgrade -}}
missing {{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Earlier charts had the CRDs among their templates. Helm deletes objects that an upgrade no longer has,
unless an annotation forbids it, and deleting a CRD deletes all objects of its kind:
(list $ DEFINITION). */}}
{{- define "shoal.kept" -}}
{{- $release := (index . 0).Release -}}
{{- $metadata := (index . 1).metadata -}}
{{- $notes := $metadata.annotations | default dict -}}
{{- $owner := index $notes "meta.helm.sh/release-name" | default "" -}}
{{- $policy := index $notes "helm.sh/resource-policy" | default "" -}}
{{- if and $release.IsUpgrade (eq $owner $release.Name) (ne $policy "keep") -}}
{{- fail (printf "this upgrade would delete the CRD %s, and with it all objects of its kind: run `kubectl annotate crd %s helm.sh/resource-policy=keep` first" $metadata.name $metadata.name) -}}
{{- end -}}
{{- end -}}
