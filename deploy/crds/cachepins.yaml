# Written from operator/src/crd by SHOAL_WRITE_CRDS=1 cargo test --test definitions; do not edit.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cachepins.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CachePin
    plural: cachepins
    shortNames:
    - cpin
    singular: cachepin
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.name
      name: Content
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.copies
      name: Copies
      type: integer
    - jsonPath: .status.bytes
      name: Bytes
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Content that a Shoal cluster never evicts, and serves while its upstream is
          down.
        properties:
          spec:
            description: |-
              A pin: the cluster keeps copies of this content until the CachePin is deleted, and serves them
              while the upstream is down. After a change, the former content stays until the new is complete.
            properties:
              clusterRef:
                description: The cluster.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              copies:
                description: How many nodes keep each object; 2 by default, or 1 in a cluster with one node.
                format: int32
                maximum: 16.0
                minimum: 1.0
                nullable: true
                type: integer
              exclude:
                description: Globs of the files to leave out.
                items:
                  maxLength: 256
                  minLength: 1
                  type: string
                maxItems: 32
                type: array
              include:
                description: Globs of the files to select, such as `*.safetensors`; all files by default.
                items:
                  maxLength: 256
                  minLength: 1
                  type: string
                maxItems: 32
                type: array
              loginSecretName:
                description: |-
                  A Secret with the login for private content. It needs the label `shoal.dev/login: "true"`.
                  By default, the site's credentials are used.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              name:
                description: |-
                  The content: `image:nginx:1.27`, `model:ORG/NAME@REVISION`, `dataset:ORG/NAME`,
                  `s3://BUCKET/PREFIX`, `hls:URL`, `sitemap:URL`, or a URL.
                maxLength: 1024
                minLength: 1
                type: string
              outageReaders:
                description: Who may read pinned private content while its upstream is down.
                enum:
                - Site
                - Anyone
                nullable: true
                type: string
              platforms:
                description: |-
                  An image's platforms, such as `linux/arm64`, or `all`. By default, the nodes' platform; a
                  purge covers all.
                items:
                  maxLength: 64
                  minLength: 1
                  type: string
                maxItems: 16
                type: array
              refresh:
                description: >-
                  Any text. Change it to resolve the tag or branch again, or to restore a purged
                  pin.
                maxLength: 256
                nullable: true
                type: string
              site:
                description: |-
                  The site's name, or the URL at which clients reach it. By default, the only site that serves
                  the content.
                maxLength: 256
                minLength: 1
                nullable: true
                type: string
            required:
            - clusterRef
            - name
            type: object
            x-kubernetes-validations:
            - message: clusterRef cannot change; make a new CachePin
              rule: self.clusterRef == oldSelf.clusterRef
          status:
            default:
              observedGeneration: -1
            description: The state of a pin.
            nullable: true
            properties:
              bytes:
                default: 0
                description: The size of one copy.
                format: int64
                type: integer
              conditions:
                description: Ready.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              copies:
                default: 0
                description: The lowest number of copies that any object has.
                format: int64
                type: integer
              lastRequest:
                description: The operator's last request to pin the content.
                nullable: true
                properties:
                  at:
                    default: 0
                    description: When it was sent, in Unix seconds.
                    format: int64
                    type: integer
                  error:
                    description: Why it was not accepted.
                    nullable: true
                    type: string
                  generation:
                    default: 0
                    description: The generation of the spec that was sent.
                    format: int64
                    type: integer
                  retries:
                    default: 0
                    description: >-
                      How many requests for this generation have preceded it since the pin was last
                      complete.
                    format: int32
                    type: integer
                type: object
              objects:
                default: 0
                description: The number of pinned objects.
                format: int64
                type: integer
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              resolved:
                description: The digest or commit that is pinned.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: CachePin
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
