{{- include "shoal.mirror" . -}}
{{- /* Creates nothing: runs the checks that the values' schema cannot express, on every rendering. */ -}}
{{- include "shoal.check" . -}}
{{- include "shoal.checkImages" . -}}
