# `kubectl delete -k` of this folder removes the operator and leaves the CRDs: with them, Kubernetes would
# delete every cluster. Without the operator, and this policy, they can be deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: shoal-keep-crds
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [customresourcedefinitions]
        resourceNames:
          - cacheclusters.shoal.dev
          - cachemembers.shoal.dev
          - cachepins.shoal.dev
          - cachepools.shoal.dev
          - cacheprefetches.shoal.dev
          - cachepurges.shoal.dev
          - cachesites.shoal.dev
  validations:
    - expression: "false"
      message: >-
        Shoal's CRDs stay, and all clusters with them. To delete both, remove the operator first, then run
        kubectl delete -f deploy/crds/
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: shoal-keep-crds
spec:
  policyName: shoal-keep-crds
  validationActions: [Deny]
