{{/* Images without a registry in their name: Kubernetes nodes must already have them. */}}
{{- define "shoal.imported" -}}
{{- $root := . -}}
{{- range list (list .Values.operator.enabled .Values.operator.image) (list .Values.cluster.enabled .Values.image) (list .Values.loadTest.enabled .Values.loadTest.image) -}}
{{- if and (index . 0) (not $root.Values.registry) (not (contains "/" (index . 1).repository)) }}
{{ include "shoal.image" (list $root (index . 1)) }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses images that cannot be found, before pods get stuck on them: images that are pulled at every
start and, on installation, images that no Kubernetes node has. A user who sets a pull policy is assumed to
know where the images come from. */}}
{{- define "shoal.checkImages" -}}
{{- $policy := .Values.image.pullPolicy -}}
{{- $remedy := "push the images and set registry=registry.example.com/team" -}}
{{- $imported := include "shoal.imported" . | trim | splitList "\n" | compact -}}
{{- range $imported -}}
{{- if or (eq $policy "Always") (and (not $policy) (hasSuffix ":latest" .)) -}}
{{- fail (printf "registry is empty, so %s is in no registry, but it would be pulled at every start: %s, or import them on all Kubernetes nodes and set image.pullPolicy=IfNotPresent" . $remedy) -}}
{{- end -}}
{{- end -}}
{{- /* A user who installs an operator for all namespaces may list Kubernetes nodes, because the operator's
own role allows that. */ -}}
{{- if and $imported (not $policy) .Release.IsInstall .Values.operator.enabled (not .Values.operator.namespaces) -}}
{{- $there := list -}}
{{- $complete := true -}}
{{- range (lookup "v1" "Node" "" "").items -}}
{{- $images := dig "status" "images" list . -}}
{{- /* A kubelet reports only its 50 largest images. */ -}}
{{- if ge (len $images) 50 }}{{ $complete = false }}{{ end -}}
{{- range $images }}{{ $there = concat $there (.names | default list) }}{{ end -}}
{{- end -}}
{{- range $image := ternary $imported list (and $complete (gt (len $there) 0)) -}}
{{- $found := false -}}
{{- range $there }}{{ if hasSuffix (printf "/%s" $image) (printf "/%s" .) }}{{ $found = true }}{{ end }}{{ end -}}
{{- if not $found -}}
{{- fail (printf "registry is empty, and no Kubernetes node has the image %s: %s, or import them on all Kubernetes nodes. Kubernetes nodes take up to a minute to report new images; image.pullPolicy=IfNotPresent installs without this check" $image $remedy) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
