{{- $operator := .Values.operator }}
{{- if and $operator.enabled $operator.placementPolicy (or (not $operator.namespaces) $operator.machines) }}
{{- $name := printf "%s-placement" (include "shoal.operator" .) }}
# Kubernetes deletes the pods that an edited DaemonSet excludes before the operator can undo the edit.
# This policy prevents that mistake. It is not access control: any client can name a field manager.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    {{- with $operator.namespaces }}
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }}}
    {{- end }}
    objectSelector:
      matchExpressions:
        - {key: app.kubernetes.io/managed-by, operator: In, values: [shoal-operator]}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [daemonsets]
  matchConditions:
    - name: not-the-operator
      expression: "!has(request.options.fieldManager) || request.options.fieldManager != 'shoal-operator'"
  validations:
    - expression: >-
        object.spec.template.spec.?nodeSelector == oldObject.spec.template.spec.?nodeSelector &&
        object.spec.template.spec.?nodeName == oldObject.spec.template.spec.?nodeName &&
        object.spec.template.spec.?affinity == oldObject.spec.template.spec.?affinity &&
        object.spec.template.spec.?tolerations == oldObject.spec.template.spec.?tolerations
      message: >-
        a change of nodeSelector, nodeName, affinity or tolerations can stop Shoal nodes without a drain;
        change spec.pod of the CachePool instead
    - expression: >-
        object.spec.updateStrategy.type == 'OnDelete' ||
        object.spec == oldObject.spec
      message: >-
        an updateStrategy other than OnDelete stops Shoal nodes without a drain;
        change spec.updateStrategy of the CachePool instead
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "shoal.labels" (list . "operator") | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
