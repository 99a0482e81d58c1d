# Written by `make docs` from operator/src/crd; do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cacheclusters.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CacheCluster
    plural: cacheclusters
    shortNames:
    - cc
    - shoal
    singular: cachecluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Healthy")].status
      name: Healthy
      type: string
    - jsonPath: .status.quorum
      name: Quorum
      type: string
    - jsonPath: .status.version
      name: Version
      type: string
    - jsonPath: .status.leader
      name: Leader
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Progressing")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A Shoal cluster: its super-nodes, which keep the index, and what all members share."
        properties:
          spec:
            description: |-
              A Shoal cluster: its super-nodes, which keep the index, and what all members share. CachePools
              define the nodes that cache, and CacheSites the origins.
            properties:
              allowedSites:
                description: >-
                  The CacheSites of other namespaces that may belong to this cluster; none by
                  default.
                nullable: true
                properties:
                  namespaces:
                    default:
                      from: Same
                    description: |-
                      Their namespaces. Users who may write CacheSites there can serve any host that no other site
                      has, from any origin that the nodes can reach.
                    properties:
                      from:
                        default: Same
                        description: >-
                          The cluster's own namespace, all namespaces, or those with the selector's
                          labels.
                        enum:
                        - Same
                        - All
                        - Selector
                        type: string
                      selector:
                        description: Selects namespaces by their labels.
                        nullable: true
                        properties:
                          matchExpressions:
                            description: >-
                              matchExpressions is a list of label selector requirements. The requirements are
                              ANDed.
                            items:
                              description: >-
                                A label selector requirement is a selector that contains values, a key, and an
                                operator that relates the key and values.
                              properties:
                                key:
                                  description: key is the label key that the selector applies to.
                                  type: string
                                operator:
                                  description: >-
                                    operator represents a key's relationship to a set of values. Valid operators
                                    are In, NotIn, Exists and DoesNotExist.
                                  type: string
                                values:
                                  description: >-
                                    values is an array of string values. If the operator is In or NotIn, the values
                                    array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                    array must be empty. This array is replaced during a strategic merge patch.
                                  items:
                                    type: string
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                            type: array
                          matchLabels:
                            additionalProperties:
                              type: string
                            description: >-
                              matchLabels is a map of {key,value} pairs. A single {key,value} in the
                              matchLabels map is equivalent to an element of matchExpressions, whose key field is
                              "key", the operator is "In", and the values array contains only "value". The
                              requirements are ANDed.
                            type: object
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: "allowedSites.namespaces needs a selector with from: Selector, and only then"
                      rule: (self.from == 'Selector') == has(self.selector)
                type: object
              clientTls:
                description: |-
                  HTTPS for clients, in addition to plain HTTP. If it is turned on or off, or names another
                  secret, the nodes are restarted one by one.
                nullable: true
                properties:
                  moreSecretNames:
                    description: |-
                      Further such Secrets, whose certificates clients select by host name. They may be created
                      later. A change of this list restarts no node.
                    items:
                      maxLength: 253
                      pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 256
                    type: array
                  secretName:
                    description: |-
                      A Secret of the type `kubernetes.io/tls` in the cluster's namespace, with the default
                      certificate. Nodes use a new certificate without a restart.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - secretName
                type: object
              clusterId:
                description: |-
                  The id by which members know their cluster; `NAMESPACE.NAME` by default. Members refuse the
                  data of other clusters. It cannot change.
                maxLength: 63
                minLength: 1
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              config:
                description: |-
                  Options of all members, by their configuration keys. If one changes, the members are
                  restarted one by one.
                properties:
                  cluster.repair_after:
                    description: How long a node may be unreachable before its copies are re-created
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  cluster.upload_limit:
                    description: Maximum bytes per second that a node sends to other nodes
                    maxLength: 256
                    pattern: ^([1-9][0-9]*(MiB|GiB)|off)$
                    type: string
                  edge.access_log:
                    description: File for one line per response, such as /dev/stdout for the pod's log
                    maxLength: 256
                    pattern: ^/[^ ]+$
                    type: string
                  edge.access_log_addresses:
                    description: Client addresses in it
                    enum:
                    - none
                    - truncated
                    - full
                    type: string
                  edge.access_log_format:
                    description: Format of its lines
                    enum:
                    - json
                    - common
                    - combined
                    type: string
                  edge.buffer_memory:
                    description: Memory for the uploads and responses of slow clients
                    maxLength: 256
                    pattern: ^[0-9]+(B|KiB|MiB|GiB)$
                    type: string
                  edge.connection_age:
                    description: Highest age at which a client is told to reconnect, or 0s
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  edge.connections_max:
                    description: Maximum client connections at a time
                    maximum: 1000000.0
                    minimum: 1.0
                    type: integer
                  edge.health_path:
                    description: Path for load balancers, on all hosts, or off
                    maxLength: 256
                    pattern: ^(/[^ ]*|off)$
                    type: string
                  edge.idle_timeout:
                    description: How long a client's connection stays open without a request
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  edge.proxy_protocol_from:
                    description: Ranges that send the PROXY protocol, separated by commas
                    maxLength: 256
                    pattern: ^[0-9A-Fa-f:./, ]+$
                    type: string
                  edge.unknown_host:
                    description: Status for a host that no site has
                    enum:
                    - 404
                    - 421
                    type: integer
                  egress.no_proxy:
                    description: Hosts that are reached without it, separated by commas
                    maxLength: 256
                    pattern: ^[^ ]+$
                    type: string
                  egress.proxy:
                    description: Proxy for origins, as a URL without a login, environment, or off
                    maxLength: 256
                    pattern: ^[^@ ]+$
                    type: string
                  identity.aws_hosts:
                    description: Hosts that may receive the nodes' AWS identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  identity.azure_hosts:
                    description: Hosts that may receive the nodes' Azure identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  identity.google_hosts:
                    description: Hosts that may receive the nodes' Google identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  log.format:
                    description: Format of log lines
                    enum:
                    - human
                    - json
                    type: string
                  store.keep_free_percent:
                    description: Percentage of the disk that a node leaves free; 20 with Ephemeral storage
                    maximum: 50.0
                    minimum: 0.0
                    type: integer
                  store.objects:
                    description: Maximum objects stored
                    maximum: 67108864.0
                    minimum: 4096.0
                    type: integer
                  store.pin_percent:
                    description: Percentage of a node's store that pins may take
                    maximum: 90.0
                    minimum: 0.0
                    type: integer
                type: object
              copies:
                default: 2
                description: How many copies of each object the cluster keeps.
                format: int32
                maximum: 8.0
                minimum: 1.0
                type: integer
              drain:
                default:
                  graceSeconds: 60
                  onStall: Wait
                description: How nodes leave.
                properties:
                  graceSeconds:
                    default: 60
                    description: Seconds that a pod has to complete its requests after it was told to stop.
                    format: int32
                    maximum: 3600.0
                    minimum: 5.0
                    type: integer
                  onStall:
                    default: Wait
                    description: What happens if a node cannot hand over its last copies.
                    enum:
                    - Wait
                    - Force
                    type: string
                type: object
              image:
                description: The image of all members. A pool may have its own.
                properties:
                  digest:
                    description: A digest, `sha256:` and 64 hexadecimal digits.
                    nullable: true
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  pullPolicy:
                    description: When an image is pulled.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    description: Secrets with credentials for the registry.
                    items:
                      description: A reference to another object in the same namespace.
                      properties:
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  repository:
                    description: |-
                      Registry and repository, as in `registry.example.com/shoal`. A tag or digest in it, as
                      Kustomize's `images` writes them, overrides `tag`. Only a digest overrides `digest`.
                    maxLength: 255
                    minLength: 1
                    type: string
                  tag:
                    description: A tag, as in `0.1.0`.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - repository
                type: object
                x-kubernetes-validations:
                - message: "image needs exactly one of tag and digest: set the digest where you have it"
                  rule: has(self.tag) != has(self.digest)
              logLevel:
                default: info,openraft=warn
                description: "The members' log level: error, warn, info, debug, trace, or tracing directives."
                maxLength: 256
                minLength: 1
                type: string
              mode:
                default: Apply
                description: "`Plan` only shows in the status what the operator would do next, and what that waits for."
                enum:
                - Apply
                - Plan
                type: string
              paused:
                default: false
                description: Whether the operator leaves the cluster as it is. It still updates the status.
                type: boolean
              pinImages:
                description: |-
                  Pins the images that pods and workloads use; off by default. Removing it releases them at
                  once.
                nullable: true
                properties:
                  copies:
                    description: How many nodes keep each object; 2 by default, or 1 in a cluster with one node.
                    format: int32
                    maximum: 16.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  loginSecretName:
                    description: |-
                      A Secret with the login for private content. It needs the label `shoal.dev/login: "true"`.
                      By default, the site's credentials are used.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  namespaceSelector:
                    description: |-
                      Selects namespaces by their labels, among those that the operator may read
                      (`operator.pinNamespaces` in the chart). An empty selector selects all of them.
                    properties:
                      matchExpressions:
                        description: >-
                          matchExpressions is a list of label selector requirements. The requirements are
                          ANDed.
                        items:
                          description: >-
                            A label selector requirement is a selector that contains values, a key, and an
                            operator that relates the key and values.
                          properties:
                            key:
                              description: key is the label key that the selector applies to.
                              type: string
                            operator:
                              description: >-
                                operator represents a key's relationship to a set of values. Valid operators
                                are In, NotIn, Exists and DoesNotExist.
                              type: string
                            values:
                              description: >-
                                values is an array of string values. If the operator is In or NotIn, the values
                                array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                array must be empty. This array is replaced during a strategic merge patch.
                              items:
                                type: string
                              type: array
                          required:
                          - key
                          - operator
                          type: object
                        type: array
                      matchLabels:
                        additionalProperties:
                          type: string
                        description: >-
                          matchLabels is a map of {key,value} pairs. A single {key,value} in the
                          matchLabels map is equivalent to an element of matchExpressions, whose key field is
                          "key", the operator is "In", and the values array contains only "value". The
                          requirements are ANDed.
                        type: object
                    type: object
                  outageReaders:
                    description: |-
                      Who may read pinned private content. With `Site`, the default, the site's `rights` decide during
                      an outage. `Anyone` also overrides a working upstream's 401, 403 and 404, so every client of the
                      site can read the content at any time.
                    enum:
                    - Site
                    - Anyone
                    nullable: true
                    type: string
                  platforms:
                    description: >-
                      The platforms to pin, such as `linux/arm64`, or `all`; the nodes' platform by
                      default.
                    items:
                      maxLength: 64
                      minLength: 1
                      type: string
                    maxItems: 16
                    type: array
                  registries:
                    description: Only images of these registries are pinned, such as `docker.io`; all by default.
                    items:
                      maxLength: 253
                      minLength: 1
                      type: string
                    maxItems: 64
                    type: array
                  releaseAfterSeconds:
                    default: 604800
                    description: How long an image stays pinned after its last use; a week by default.
                    format: int32
                    minimum: 0.0
                    type: integer
                  site:
                    description: >-
                      The site that serves the images. By default, the only site that lists an
                      image's registry.
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - namespaceSelector
                type: object
              podMonitor:
                description: >-
                  Makes the operator create a PodMonitor for the members, for clusters without
                  Shoal's chart.
                nullable: true
                properties:
                  clusterLabel:
                    default: cluster
                    description: |-
                      The label with the Shoal cluster's name. Choose another one if `cluster` is the name of the
                      Kubernetes cluster; rules and dashboards must use the same label.
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-zA-Z_][a-zA-Z0-9_]*$
                    type: string
                  interval:
                    default: 15s
                    description: Interval between two scrapes.
                    maxLength: 16
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels by which a Prometheus selects it.
                    type: object
                type: object
              serviceAccount:
                description: The members' ServiceAccount, which has the cluster's name.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: |-
                      Annotations, such as those that give pods a cloud identity. Clouds read them when a pod is
                      created, so a change restarts the nodes one by one.
                    type: object
                type: object
              superNodes:
                default:
                  pod: {}
                  replaceAfterSeconds: 300
                  replicas: 3
                  resources: {}
                  storage:
                    retention: Delete
                    size: 10Gi
                description: The super-nodes, which keep the index.
                properties:
                  pod:
                    default: {}
                    description: |-
                      Where they run, and additions to their pods. They are always spread over zones and
                      Kubernetes nodes.
                    properties:
                      affinity:
                        description: Affinities, as in a Pod's spec.
                        properties:
                          nodeAffinity:
                            description: Describes node affinity scheduling rules for the pod
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                description: The scheduler will prefer to schedule pods to nodes that sat
                                items:
                                  description: "An empty preferred scheduling term matches all objects with "
                                  properties:
                                    preference:
                                      description: A node selector term, associated with the corresponding weig
                                      properties:
                                        matchExpressions:
                                          description: A list of node selector requirements by node's labels
                                          items:
                                            description: A node selector requirement is a selector that contains valu
                                            properties:
                                              key:
                                                description: The label key that the selector applies to
                                                type: string
                                              operator:
                                                description: Represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: An array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          description: A list of node selector requirements by node's fields
                                          items:
                                            description: A node selector requirement is a selector that contains valu
                                            properties:
                                              key:
                                                description: The label key that the selector applies to
                                                type: string
                                              operator:
                                                description: Represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: An array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    weight:
                                      description: Weight associated with matching the corresponding nodeSelect
                                      format: int32
                                      type: integer
                                  required:
                                  - preference
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                description: If the affinity requirements specified by this field are not
                                properties:
                                  nodeSelectorTerms:
                                    description: Required
                                    items:
                                      description: A null or empty node selector term matches no objects
                                      properties:
                                        matchExpressions:
                                          description: A list of node selector requirements by node's labels
                                          items:
                                            description: A node selector requirement is a selector that contains valu
                                            properties:
                                              key:
                                                description: The label key that the selector applies to
                                                type: string
                                              operator:
                                                description: Represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: An array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchFields:
                                          description: A list of node selector requirements by node's fields
                                          items:
                                            description: A node selector requirement is a selector that contains valu
                                            properties:
                                              key:
                                                description: The label key that the selector applies to
                                                type: string
                                              operator:
                                                description: Represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: An array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                      type: object
                                    type: array
                                required:
                                - nodeSelectorTerms
                                type: object
                            type: object
                          podAffinity:
                            description: Describes pod affinity scheduling rules (e
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                description: The scheduler will prefer to schedule pods to nodes that sat
                                items:
                                  description: The weights of all of the matched WeightedPodAffinityTerm fi
                                  properties:
                                    podAffinityTerm:
                                      description: Required
                                      properties:
                                        labelSelector:
                                          description: A label query over a set of resources, in this case pods
                                          properties:
                                            matchExpressions:
                                              description: matchExpressions is a list of label selector requirements
                                              items:
                                                description: A label selector requirement is a selector that contains val
                                                properties:
                                                  key:
                                                    description: key is the label key that the selector applies to
                                                    type: string
                                                  operator:
                                                    description: operator represents a key's relationship to a set of values
                                                    type: string
                                                  values:
                                                    description: values is an array of string values
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              description: matchLabels is a map of {key,value} pairs
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          description: MatchLabelKeys is a set of pod label keys to select which po
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          description: MismatchLabelKeys is a set of pod label keys to select which
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          description: A label query over the set of namespaces that the term appli
                                          properties:
                                            matchExpressions:
                                              description: matchExpressions is a list of label selector requirements
                                              items:
                                                description: A label selector requirement is a selector that contains val
                                                properties:
                                                  key:
                                                    description: key is the label key that the selector applies to
                                                    type: string
                                                  operator:
                                                    description: operator represents a key's relationship to a set of values
                                                    type: string
                                                  values:
                                                    description: values is an array of string values
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              description: matchLabels is a map of {key,value} pairs
                                              type: object
                                          type: object
                                        namespaces:
                                          description: namespaces specifies a static list of namespace names that t
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          description: This pod should be co-located (affinity) or not co-located (
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      description: weight associated with matching the corresponding podAffinit
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                description: If the affinity requirements specified by this field are not
                                items:
                                  description: Defines a set of pods (namely those matching the labelSelect
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which po
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term appli
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that t
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                          podAntiAffinity:
                            description: Describes pod anti-affinity scheduling rules (e
                            properties:
                              preferredDuringSchedulingIgnoredDuringExecution:
                                description: The scheduler will prefer to schedule pods to nodes that sat
                                items:
                                  description: The weights of all of the matched WeightedPodAffinityTerm fi
                                  properties:
                                    podAffinityTerm:
                                      description: Required
                                      properties:
                                        labelSelector:
                                          description: A label query over a set of resources, in this case pods
                                          properties:
                                            matchExpressions:
                                              description: matchExpressions is a list of label selector requirements
                                              items:
                                                description: A label selector requirement is a selector that contains val
                                                properties:
                                                  key:
                                                    description: key is the label key that the selector applies to
                                                    type: string
                                                  operator:
                                                    description: operator represents a key's relationship to a set of values
                                                    type: string
                                                  values:
                                                    description: values is an array of string values
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              description: matchLabels is a map of {key,value} pairs
                                              type: object
                                          type: object
                                        matchLabelKeys:
                                          description: MatchLabelKeys is a set of pod label keys to select which po
                                          items:
                                            type: string
                                          type: array
                                        mismatchLabelKeys:
                                          description: MismatchLabelKeys is a set of pod label keys to select which
                                          items:
                                            type: string
                                          type: array
                                        namespaceSelector:
                                          description: A label query over the set of namespaces that the term appli
                                          properties:
                                            matchExpressions:
                                              description: matchExpressions is a list of label selector requirements
                                              items:
                                                description: A label selector requirement is a selector that contains val
                                                properties:
                                                  key:
                                                    description: key is the label key that the selector applies to
                                                    type: string
                                                  operator:
                                                    description: operator represents a key's relationship to a set of values
                                                    type: string
                                                  values:
                                                    description: values is an array of string values
                                                    items:
                                                      type: string
                                                    type: array
                                                required:
                                                - key
                                                - operator
                                                type: object
                                              type: array
                                            matchLabels:
                                              additionalProperties:
                                                type: string
                                              description: matchLabels is a map of {key,value} pairs
                                              type: object
                                          type: object
                                        namespaces:
                                          description: namespaces specifies a static list of namespace names that t
                                          items:
                                            type: string
                                          type: array
                                        topologyKey:
                                          description: This pod should be co-located (affinity) or not co-located (
                                          type: string
                                      required:
                                      - topologyKey
                                      type: object
                                    weight:
                                      description: weight associated with matching the corresponding podAffinit
                                      format: int32
                                      type: integer
                                  required:
                                  - podAffinityTerm
                                  - weight
                                  type: object
                                type: array
                              requiredDuringSchedulingIgnoredDuringExecution:
                                description: If the anti-affinity requirements specified by this field ar
                                items:
                                  description: Defines a set of pods (namely those matching the labelSelect
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which po
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term appli
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that t
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                type: array
                            type: object
                        type: object
                      annotations:
                        additionalProperties:
                          type: string
                        description: Further annotations. The operator's own annotations have precedence.
                        type: object
                      caBundles:
                        description: |-
                          CA certificates that members trust in addition to those of the image, for origins and
                          collectors.
                        items:
                          description: A Secret or ConfigMap with CA certificates, PEM.
                          properties:
                            configMap:
                              description: The name of a ConfigMap.
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                            key:
                              default: ca.crt
                              description: The key with the certificates.
                              maxLength: 253
                              minLength: 1
                              type: string
                            secret:
                              description: The name of a Secret.
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                          type: object
                          x-kubernetes-validations:
                          - message: a CA bundle needs exactly one of secret and configMap
                            rule: has(self.secret) != has(self.configMap)
                        maxItems: 16
                        type: array
                      env:
                        description: Further environment variables. Those that the operator sets cannot be changed.
                        items:
                          description: An environment variable.
                          properties:
                            name:
                              description: Its name.
                              maxLength: 256
                              minLength: 1
                              pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                              type: string
                            value:
                              description: Its value. For secret values, use valueFrom.
                              maxLength: 4096
                              nullable: true
                              type: string
                            valueFrom:
                              description: The Secret or ConfigMap with the value.
                              nullable: true
                              properties:
                                configMapKeyRef:
                                  description: A key of a ConfigMap.
                                  nullable: true
                                  properties:
                                    key:
                                      description: The key.
                                      maxLength: 253
                                      minLength: 1
                                      type: string
                                    name:
                                      description: The object's name.
                                      maxLength: 253
                                      minLength: 1
                                      type: string
                                  required:
                                  - key
                                  - name
                                  type: object
                                secretKeyRef:
                                  description: A key of a Secret.
                                  nullable: true
                                  properties:
                                    key:
                                      description: The key.
                                      maxLength: 253
                                      minLength: 1
                                      type: string
                                    name:
                                      description: The object's name.
                                      maxLength: 253
                                      minLength: 1
                                      type: string
                                  required:
                                  - key
                                  - name
                                  type: object
                              type: object
                              x-kubernetes-validations:
                              - message: valueFrom needs exactly one of secretKeyRef and configMapKeyRef
                                rule: has(self.secretKeyRef) != has(self.configMapKeyRef)
                          required:
                          - name
                          type: object
                          x-kubernetes-validations:
                          - message: "a variable has a value or a valueFrom: leave one of them out"
                            rule: "!(has(self.value) && has(self.valueFrom))"
                        maxItems: 64
                        type: array
                      labels:
                        additionalProperties:
                          type: string
                        description: Further labels. The operator's own labels have precedence.
                        type: object
                      nodeSelector:
                        additionalProperties:
                          type: string
                        description: Labels of the Kubernetes nodes that may run the pods.
                        type: object
                      priorityClassName:
                        description: The priority class.
                        nullable: true
                        type: string
                      runtimeClassName:
                        description: The runtime class.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      schedulerName:
                        description: The scheduler.
                        nullable: true
                        type: string
                      tolerations:
                        description: Taints of Kubernetes nodes that the pods tolerate.
                        items:
                          description: >-
                            The pod this Toleration is attached to tolerates any taint that matches the
                            triple <key,value,effect> using the matching operator <operator>.
                          properties:
                            effect:
                              description: >-
                                Effect indicates the taint effect to match. Empty means match all taint
                                effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                              type: string
                            key:
                              description: >-
                                Key is the taint key that the toleration applies to. Empty means match all
                                taint keys. If the key is empty, operator must be Exists; this combination means to
                                match all values and all keys.
                              type: string
                            operator:
                              description: >-
                                Operator represents a key's relationship to the value. Valid operators are
                                Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                                that a pod can tolerate all taints of a particular category.
                              type: string
                            tolerationSeconds:
                              description: >-
                                TolerationSeconds represents the period of time the toleration (which must be
                                of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                                default, it is not set, which means tolerate the taint forever (do not evict). Zero
                                and negative values will be treated as 0 (evict immediately) by the system.
                              format: int64
                              type: integer
                            value:
                              description: >-
                                Value is the taint value the toleration matches to. If the operator is Exists,
                                the value should be empty, otherwise just a regular string.
                              type: string
                          type: object
                        maxItems: 32
                        type: array
                      topologySpreadConstraints:
                        description: |-
                          How the pods are spread, as in a Pod's spec. Without a labelSelector, the constraint applies
                          to pods of the same kind. It replaces the operator's own constraint with the same
                          topologyKey, which never blocks scheduling.
                        items:
                          description: TopologySpreadConstraint specifies how to spread matching po
                          properties:
                            labelSelector:
                              description: LabelSelector is used to find matching pods
                              properties:
                                matchExpressions:
                                  description: matchExpressions is a list of label selector requirements
                                  items:
                                    description: A label selector requirement is a selector that contains val
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to
                                        type: string
                                      operator:
                                        description: operator represents a key's relationship to a set of values
                                        type: string
                                      values:
                                        description: values is an array of string values
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: matchLabels is a map of {key,value} pairs
                                  type: object
                              type: object
                            matchLabelKeys:
                              description: MatchLabelKeys is a set of pod label keys to select the pods
                              items:
                                type: string
                              type: array
                            maxSkew:
                              description: MaxSkew describes the degree to which pods may be unevenly d
                              format: int32
                              type: integer
                            minDomains:
                              description: MinDomains indicates a minimum number of eligible domains
                              format: int32
                              type: integer
                            nodeAffinityPolicy:
                              description: NodeAffinityPolicy indicates how we will treat Pod's nodeAff
                              type: string
                            nodeTaintsPolicy:
                              description: NodeTaintsPolicy indicates how we will treat node taints whe
                              type: string
                            topologyKey:
                              description: TopologyKey is the key of node labels
                              type: string
                            whenUnsatisfiable:
                              description: WhenUnsatisfiable indicates how to deal with a pod if it doe
                              type: string
                          required:
                          - maxSkew
                          - topologyKey
                          - whenUnsatisfiable
                          type: object
                        maxItems: 16
                        type: array
                      volumes:
                        description: Further volumes.
                        items:
                          description: A volume and its folder.
                          properties:
                            configMap:
                              description: The name of a ConfigMap.
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                            mountPath:
                              description: The folder at which it is mounted, such as `/etc/origin`.
                              maxLength: 256
                              minLength: 2
                              pattern: ^(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$
                              type: string
                            persistentVolumeClaim:
                              description: The name of a claim that all members can use at the same time.
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                            secret:
                              description: The name of a Secret.
                              maxLength: 253
                              minLength: 1
                              nullable: true
                              type: string
                            writable:
                              description: Whether members can write to it. Secrets and ConfigMaps are always read-only.
                              type: boolean
                          required:
                          - mountPath
                          type: object
                          x-kubernetes-validations:
                          - message: a volume needs exactly one of secret, configMap and persistentVolumeClaim
                            rule: "[has(self.secret), has(self.configMap), has(self.persistentVolumeClaim)].filter(it, it).size() == 1"
                          - message: "mountPath is, or is above or below, a folder that members use themselves: choose another, such as /etc/origin"
                            rule: "!['/etc/shoal', '/var/lib/shoal', '/tmp', '/etc/ssl/certs', '/usr'].exists(own, (self.mountPath + '/').startsWith(own + '/') || (own + '/').startsWith(self.mountPath + '/'))"
                        maxItems: 32
                        type: array
                    type: object
                  replaceAfterSeconds:
                    default: 300
                    description: >-
                      Seconds after which an unreachable super-node is replaced, even if its volume
                      still exists.
                    format: int32
                    maximum: 86400.0
                    minimum: 60.0
                    type: integer
                  replicas:
                    default: 3
                    description: "How many: 1, 3, 5 or 7. Three survive the loss of one, five that of two."
                    format: int32
                    type: integer
                    x-kubernetes-validations:
                    - message: "superNodes.replicas must be 1, 3, 5 or 7: an even number tolerates no more failures than the odd number below it"
                      rule: self in [1, 3, 5, 7]
                  resources:
                    default: {}
                    description: The resources of each super-node.
                    properties:
                      limits:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: The upper limits.
                        type: object
                      requests:
                        additionalProperties:
                          description: |-
                            Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                            The serialization format is:

                            ``` <quantity>        ::= <signedNumber><suffix>

                            	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                            <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                            	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                            <decimalSI>       ::= m | "" | k | M | G | T | P | E

                            	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                            <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                            No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                            When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                            Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                            - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                            The sign will be omitted unless the number is negative.

                            Examples:

                            - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                            Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                            Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                            This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                          x-kubernetes-int-or-string: true
                        description: "What is reserved, as in `cpu: 500m`, `memory: 1Gi`."
                        type: object
                    type: object
                  storage:
                    default:
                      retention: Delete
                      size: 10Gi
                    description: The volume of each super-node.
                    properties:
                      retention:
                        default: Delete
                        description: What happens to the volume of a super-node that has left the tier.
                        enum:
                        - Delete
                        - Retain
                        type: string
                      size:
                        default: 10Gi
                        description: >-
                          Its size. Existing volumes grow if their storage class allows that, and never
                          shrink.
                        maxLength: 24
                        pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                        type: string
                        x-kubernetes-validations:
                        - message: must be above zero, as in 10Gi
                          rule: quantity(self).isGreaterThan(quantity('0'))
                      storageClassName:
                        description: |-
                          The storage class; defaults to the Kubernetes cluster's default class. Existing volumes keep
                          their class.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                type: object
              telemetry:
                description: What the members export, in addition to metrics and logs.
                properties:
                  otlp:
                    description: Traces, by OpenTelemetry's OTLP over gRPC; none by default.
                    nullable: true
                    properties:
                      endpoint:
                        description: |-
                          The collector: `http://HOST:PORT`, or `https://HOST:PORT` with a certificate of a CA that
                          the image trusts.
                        maxLength: 512
                        type: string
                        x-kubernetes-validations:
                        - message: >-
                            telemetry.otlp.endpoint is http:// or https:// with host and port, without
                            user, path and query, as in http://otel-collector.monitoring.svc:4317
                          rule: >-
                            self.matches('^https?://([-._A-Za-z0-9]+|\\[[0-9A-Fa-f:.]+\\])(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?/?$')
                      ratio:
                        description: |-
                          The ratio of traces that begin at the members and are exported, from 0 to 1; all by default.
                          For requests with a `traceparent`, the client decides.
                        format: double
                        nullable: true
                        type: number
                        x-kubernetes-validations:
                        - message: "telemetry.otlp.ratio is 0 (none) to 1 (all): 0.01 for one of a hundred traces"
                          rule: self >= 0.0 && self <= 1.0
                    required:
                    - endpoint
                    type: object
                type: object
              tls:
                default:
                  adminHttps: false
                  issuer: Operator
                  renewBeforeHours: 720
                  validHours: 2160
                description: The members' certificates.
                properties:
                  adminHttps:
                    default: false
                    description: |-
                      Whether the members' admin listeners use these certificates and speak HTTPS instead of plain
                      HTTP. If it changes, all pods are restarted one by one.
                    type: boolean
                  caRevision:
                    description: >-
                      Raise it to replace the CA that the operator created. The cluster keeps working
                      meanwhile.
                    format: int32
                    minimum: 0.0
                    nullable: true
                    type: integer
                  caSecretName:
                    description: |-
                      A Secret of the type `kubernetes.io/tls` with your own CA, which signs the cluster's CA. If
                      it changes, the cluster's CA is replaced.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  issuer:
                    default: Operator
                    description: Who issues the certificates. It cannot change.
                    enum:
                    - Operator
                    - CertManager
                    type: string
                  issuerRef:
                    description: cert-manager's issuer.
                    nullable: true
                    properties:
                      group:
                        default: cert-manager.io
                        description: Its API group, for issuers that are not part of cert-manager.
                        maxLength: 253
                        minLength: 1
                        type: string
                      kind:
                        default: Issuer
                        description: "Its kind: `Issuer`, `ClusterIssuer`, or one of another group."
                        maxLength: 63
                        minLength: 1
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  renewBeforeHours:
                    default: 720
                    description: How long before its expiry a certificate is renewed.
                    format: int32
                    maximum: 43800.0
                    minimum: 1.0
                    type: integer
                  validHours:
                    default: 2160
                    description: How long a certificate is valid.
                    format: int32
                    maximum: 87600.0
                    minimum: 1.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - message: "tls.issuer CertManager needs tls.issuerRef: name the Issuer or ClusterIssuer"
                  rule: self.issuer != 'CertManager' || has(self.issuerRef)
                - message: >-
                    tls.renewBeforeHours must be below tls.validHours, or certificates are renewed
                    constantly
                  rule: self.renewBeforeHours < self.validHours
                - message: "tls.issuer cannot change: members trust one CA, and would reject each other during the change; make a new cluster"
                  rule: self.issuer == oldSelf.issuer
                - message: "tls.caSecretName and caRevision need tls.issuer Operator: cert-manager's issuer has its own CA"
                  rule: self.issuer == 'Operator' || (!has(self.caSecretName) && !has(self.caRevision))
              tokenRevision:
                description: |-
                  Raise it to replace the operator's token for control calls. The members are restarted one by
                  one.
                format: int32
                minimum: 0.0
                nullable: true
                type: integer
              tokens:
                description: >-
                  Further tokens for control calls. If they change, the members are restarted one
                  by one.
                items:
                  description: >-
                    A token for control calls. The fields are those of `admin.tokens` in the
                    members' configuration.
                  properties:
                    name:
                      description: The caller's name in logs and in the history.
                      maxLength: 63
                      minLength: 1
                      pattern: ^[-.0-9A-Z_a-z]+$
                      type: string
                    scopes:
                      description: |-
                        What it allows, such as `read` or `purge:site=docs`. A site of another namespace is called
                        `NAMESPACE_NAME`.
                      items:
                        maxLength: 512
                        pattern: >-
                          ^([*]|members|verify|drain|recover|read|(sites|follow)(:site=[-.0-9A-Z_a-z]+)?|(purge|prefetch)(:site=[-.0-9A-Z_a-z]+(:prefix=/([!-~]*/)?)?)?)$
                        type: string
                      maxItems: 64
                      minItems: 1
                      type: array
                    sha256:
                      description: The token's hash, from `printf %s "$TOKEN" | sha256sum`.
                      maxLength: 64
                      pattern: ^[0-9a-f]{64}$
                      type: string
                  required:
                  - name
                  - scopes
                  - sha256
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-validations:
                - message: each of the tokens needs a name of its own, other than operator
                  rule: self.all(a, a.name != 'operator' && self.exists_one(b, b.name == a.name))
              trustedProxies:
                description: |-
                  The address ranges of the ingress proxies and load balancers in front of the nodes, such as the
                  pods' range. They are the `forwarded.trust` of every CacheSite that does not set its own.
                items:
                  maxLength: 49
                  minLength: 2
                  type: string
                maxItems: 64
                type: array
                x-kubernetes-validations:
                - message: >-
                    trustedProxies are addresses, or ranges such as 10.244.0.0/16 without bits
                    beyond the range
                  rule: "self.all(r, isCIDR(r) ? cidr(r) == cidr(r).masked() : isIP(r))"
              upgrade:
                default:
                  minReadySeconds: 10
                  pauseBeforeLeader: false
                  progressDeadlineSeconds: 600
                  strategy: Rolling
                description: How members are restarted for a new image or other options.
                properties:
                  minReadySeconds:
                    default: 10
                    description: >-
                      Seconds for which all super-nodes must have been ready before the next one is
                      restarted.
                    format: int32
                    maximum: 3600.0
                    minimum: 0.0
                    type: integer
                  pauseBeforeLeader:
                    default: false
                    description: Whether to wait before the leader is restarted, which is the last super-node.
                    type: boolean
                  progressDeadlineSeconds:
                    default: 600
                    description: Seconds after which the condition Degraded reports a pod that is not ready.
                    format: int32
                    maximum: 86400.0
                    minimum: 30.0
                    type: integer
                  strategy:
                    default: Rolling
                    description: >-
                      Whether the operator restarts the pods one by one, or only when somebody
                      deletes them.
                    enum:
                    - Rolling
                    - OnDelete
                    type: string
                type: object
            required:
            - image
            type: object
            x-kubernetes-validations:
            - message: "clusterId cannot change: members' data belongs to it; make a new cluster"
              rule: >-
                has(self.clusterId) == has(oldSelf.clusterId) && (!has(self.clusterId) ||
                self.clusterId == oldSelf.clusterId)
          status:
            default:
              observedGeneration: -1
            description: The observed state, and what the operator does.
            nullable: true
            properties:
              clusterId:
                description: The id by which members know their cluster, since it was founded.
                nullable: true
                type: string
              conditions:
                description: |-
                  Ready, Available, Progressing, Degraded, Healthy, QuorumAtRisk, Paused, RecoveryRequired,
                  Reporting, VolumesDiffer.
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
              findings:
                description: The warnings of `shoal status` and the operator, the most urgent first.
                items:
                  description: A problem of a cluster, or of one of its sites.
                  properties:
                    code:
                      default: ""
                      description: Its code in `shoal status --json`, such as `site_loops`.
                      type: string
                    critical:
                      default: false
                      description: Whether it needs attention now.
                      type: boolean
                    message:
                      default: ""
                      description: The cause and the remedy. `shoal status` also has the figures.
                      type: string
                    site:
                      description: The site, by its name in the cluster.
                      nullable: true
                      type: string
                  type: object
                type: array
              founded:
                default: false
                description: Whether the tier was founded. This happens only once.
                type: boolean
              leader:
                description: The leader.
                nullable: true
                type: string
              leaderSince:
                description: Since when the leader has been the same, in Unix seconds.
                format: int64
                nullable: true
                type: integer
              learners:
                default: 0
                description: Super-nodes that cannot vote yet.
                format: int32
                type: integer
              membership:
                description: The identifier of the membership, which changes of it must contain.
                nullable: true
                type: string
              nodes:
                default: 0
                description: Nodes that the tier knows.
                format: int32
                type: integer
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              plan:
                description: What the operator does next, and what that waits for.
                items:
                  description: A step of a plan.
                  properties:
                    blockedBy:
                      description: The gate for which the step waits; empty if it does not wait.
                      type: string
                    detail:
                      description: Why the gate is closed.
                      type: string
                    op:
                      description: What to do.
                      type: string
                    target:
                      description: The member.
                      type: string
                    why:
                      description: The reason.
                      type: string
                  required:
                  - op
                  - why
                  type: object
                type: array
              quorum:
                description: |-
                  Voters that are up, and all voters: `3/3`. The first is `?` while running super-nodes do not
                  report it.
                nullable: true
                type: string
              recovery:
                description: What is needed to continue from one super-node, if most are lost.
                nullable: true
                properties:
                  remedy:
                    description: What to do.
                    type: string
                  survivors:
                    description: Super-nodes that still exist.
                    items:
                      type: string
                    type: array
                required:
                - remedy
                type: object
              version:
                description: The lowest version of a running member.
                nullable: true
                type: string
              voters:
                default: 0
                description: Super-nodes that can vote.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: CacheCluster
        type: object
        x-kubernetes-validations:
        - message: "a cluster's name has 1 to 40 lower-case letters, digits and '-', and begins with a letter: pods and certificates are named after it; choose another name"
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cachemembers.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CacheMember
    plural: cachemembers
    shortNames:
    - cmember
    singular: cachemember
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.role
      name: Role
      type: string
    - jsonPath: .status.leader
      name: Leader
      type: boolean
    - jsonPath: .status.lag
      name: Lag
      priority: 1
      type: integer
    - jsonPath: .status.memberId
      name: Id
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "One super-node of a Shoal cluster. Written by the operator: change the CacheCluster."
        properties:
          spec:
            description: |-
              A super-node of a cluster, with its pod and its volume. Only the operator creates, changes and
              deletes these objects: change the CacheCluster instead.
            properties:
              clusterRef:
                description: Its cluster.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              founder:
                default: false
                description: Whether it founds the tier, if that was not founded yet.
                type: boolean
              leaving:
                default: false
                description: Whether it leaves the tier.
                type: boolean
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: clusterRef cannot change; a super-node belongs to one cluster permanently
              rule: self.clusterRef.name == oldSelf.clusterRef.name
            - message: "leaving cannot be taken back: the id of a super-node that left can never rejoin"
              rule: self.leaving || !oldSelf.leaving
          status:
            description: The observed state of a super-node.
            nullable: true
            properties:
              conditions:
                description: Joined, Ready, VersionDrifted.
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
              lag:
                description: How many log entries it is behind; shown only if the lag is large.
                format: int64
                nullable: true
                type: integer
              leader:
                default: false
                description: Whether it is the leader.
                type: boolean
              memberId:
                description: Its id in the tier, 16 hexadecimal digits, since it first joined.
                nullable: true
                type: string
              podUid:
                description: Its pod.
                nullable: true
                type: string
              role:
                description: The role of a super-node in the tier.
                enum:
                - Joining
                - Learner
                - Voter
                - Leaving
                - Removed
                nullable: true
                type: string
              silentSince:
                description: Since when the tier has not heard from it, in Unix seconds.
                format: int64
                nullable: true
                type: integer
              version:
                description: Its version.
                nullable: true
                type: string
              volumeMissingSince:
                description: Since when its volume is missing, in Unix seconds.
                format: int64
                nullable: true
                type: integer
              volumeUid:
                description: Its first volume.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: CacheMember
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
---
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
                  `ollama:llama3:8b`, `s3://BUCKET/PREFIX`, `hls:URL`, `sitemap:URL`, or a URL.
                maxLength: 1024
                minLength: 1
                type: string
              outageReaders:
                description: |-
                  Who may read pinned private content. With `Site`, the default, the site's `rights` decide during
                  an outage. `Anyone` also overrides a working upstream's 401, 403 and 404, so every client of the
                  site can read the content at any time.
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
                  lacksRoom:
                    description: It failed because the content does not fit.
                    type: boolean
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
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cachepools.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CachePool
    plural: cachepools
    shortNames:
    - cpool
    singular: cachepool
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.desiredReplicas
      name: Desired
      type: integer
    - jsonPath: .status.readyReplicas
      name: Ready
      type: integer
    - jsonPath: .status.updatedReplicas
      name: Updated
      type: integer
    - jsonPath: .status.drainingReplicas
      name: Draining
      priority: 1
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Progressing")].message
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Nodes of a Shoal cluster that cache and serve clients; a cluster may have
          several pools.
        properties:
          spec:
            description: >-
              Nodes of a cluster that cache and serve clients; a cluster may have several
              pools.
            properties:
              autoscaling:
                description: |-
                  Lets the operator choose the number of nodes, by their load and by what another node would
                  save.
                nullable: true
                properties:
                  cpuPercent:
                    description: "Target for each node: percent of a processor core."
                    format: int32
                    maximum: 12800.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  egressMebibytesPerSecond:
                    description: "Target for each node: mebibytes per second to clients."
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  keepCacheSeconds:
                    default: 90000
                    description: "With `originSavedPercent`: seconds for which a node stays after its disk was last needed."
                    format: int32
                    maximum: 2678400.0
                    minimum: 60.0
                    type: integer
                  maxReplicas:
                    description: Most nodes.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  minReplicas:
                    description: Fewest nodes.
                    format: int32
                    maximum: 1000.0
                    minimum: 1.0
                    type: integer
                  originSavedPercent:
                    description: |-
                      Adds a node if that would save at least this percentage of the origin's traffic, according
                      to the nodes' miss curves. A node stays while it saves half as much.
                    format: int32
                    maximum: 100.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  requestsPerSecond:
                    description: "Target for each node: requests per second."
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  scaleDownAfterSeconds:
                    default: 600
                    description: Seconds for which fewer nodes must have been needed before nodes are removed.
                    format: int32
                    maximum: 86400.0
                    minimum: 30.0
                    type: integer
                  scaleUpAfterSeconds:
                    default: 30
                    description: Seconds for which more nodes must have been needed before nodes are added.
                    format: int32
                    maximum: 3600.0
                    minimum: 0.0
                    type: integer
                required:
                - maxReplicas
                - minReplicas
                type: object
                x-kubernetes-validations:
                - message: autoscaling.minReplicas must not be above autoscaling.maxReplicas
                  rule: self.minReplicas <= self.maxReplicas
                - message: "autoscaling needs a target: requestsPerSecond, egressMebibytesPerSecond, cpuPercent or originSavedPercent"
                  rule: >-
                    has(self.requestsPerSecond) || has(self.egressMebibytesPerSecond) ||
                    has(self.cpuPercent) || has(self.originSavedPercent)
              clusterRef:
                description: The cluster. It cannot change.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              config:
                description: |-
                  Options of the nodes, by their configuration keys. They have precedence over the cluster's
                  options.
                properties:
                  cluster.repair_after:
                    description: How long a node may be unreachable before its copies are re-created
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  cluster.upload_limit:
                    description: Maximum bytes per second that a node sends to other nodes
                    maxLength: 256
                    pattern: ^([1-9][0-9]*(MiB|GiB)|off)$
                    type: string
                  edge.access_log:
                    description: File for one line per response, such as /dev/stdout for the pod's log
                    maxLength: 256
                    pattern: ^/[^ ]+$
                    type: string
                  edge.access_log_addresses:
                    description: Client addresses in it
                    enum:
                    - none
                    - truncated
                    - full
                    type: string
                  edge.access_log_format:
                    description: Format of its lines
                    enum:
                    - json
                    - common
                    - combined
                    type: string
                  edge.buffer_memory:
                    description: Memory for the uploads and responses of slow clients
                    maxLength: 256
                    pattern: ^[0-9]+(B|KiB|MiB|GiB)$
                    type: string
                  edge.connection_age:
                    description: Highest age at which a client is told to reconnect, or 0s
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  edge.connections_max:
                    description: Maximum client connections at a time
                    maximum: 1000000.0
                    minimum: 1.0
                    type: integer
                  edge.health_path:
                    description: Path for load balancers, on all hosts, or off
                    maxLength: 256
                    pattern: ^(/[^ ]*|off)$
                    type: string
                  edge.idle_timeout:
                    description: How long a client's connection stays open without a request
                    maxLength: 256
                    pattern: ^[0-9]+(ms|s|m|h)$
                    type: string
                  edge.proxy_protocol_from:
                    description: Ranges that send the PROXY protocol, separated by commas
                    maxLength: 256
                    pattern: ^[0-9A-Fa-f:./, ]+$
                    type: string
                  edge.unknown_host:
                    description: Status for a host that no site has
                    enum:
                    - 404
                    - 421
                    type: integer
                  egress.no_proxy:
                    description: Hosts that are reached without it, separated by commas
                    maxLength: 256
                    pattern: ^[^ ]+$
                    type: string
                  egress.proxy:
                    description: Proxy for origins, as a URL without a login, environment, or off
                    maxLength: 256
                    pattern: ^[^@ ]+$
                    type: string
                  identity.aws_hosts:
                    description: Hosts that may receive the nodes' AWS identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  identity.azure_hosts:
                    description: Hosts that may receive the nodes' Azure identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  identity.google_hosts:
                    description: Hosts that may receive the nodes' Google identity, separated by commas
                    maxLength: 4096
                    pattern: ^[^@]*$
                    type: string
                  log.format:
                    description: Format of log lines
                    enum:
                    - human
                    - json
                    type: string
                  store.keep_free_percent:
                    description: Percentage of the disk that a node leaves free; 20 with Ephemeral storage
                    maximum: 50.0
                    minimum: 0.0
                    type: integer
                  store.objects:
                    description: Maximum objects stored
                    maximum: 67108864.0
                    minimum: 4096.0
                    type: integer
                  store.pin_percent:
                    description: Percentage of a node's store that pins may take
                    maximum: 90.0
                    minimum: 0.0
                    type: integer
                type: object
              gateways:
                description: The Gateways that route the sites' published hosts to this pool.
                items:
                  description: A Gateway to which the HTTPRoute `POOL-edge` is attached.
                  properties:
                    name:
                      description: The Gateway's name.
                      maxLength: 253
                      minLength: 1
                      type: string
                    namespace:
                      description: Its namespace; the pool's by default.
                      maxLength: 63
                      minLength: 1
                      nullable: true
                      type: string
                    sectionName:
                      description: One of its listeners; all by default.
                      maxLength: 253
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
              image:
                description: The nodes' image; the cluster's by default.
                nullable: true
                properties:
                  digest:
                    description: A digest, `sha256:` and 64 hexadecimal digits.
                    nullable: true
                    pattern: ^sha256:[0-9a-f]{64}$
                    type: string
                  pullPolicy:
                    description: When an image is pulled.
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    nullable: true
                    type: string
                  pullSecrets:
                    description: Secrets with credentials for the registry.
                    items:
                      description: A reference to another object in the same namespace.
                      properties:
                        name:
                          description: Its name.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                  repository:
                    description: |-
                      Registry and repository, as in `registry.example.com/shoal`. A tag or digest in it, as
                      Kustomize's `images` writes them, overrides `tag`. Only a digest overrides `digest`.
                    maxLength: 255
                    minLength: 1
                    type: string
                  tag:
                    description: A tag, as in `0.1.0`.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - repository
                type: object
                x-kubernetes-validations:
                - message: "image needs exactly one of tag and digest: set the digest where you have it"
                  rule: has(self.tag) != has(self.digest)
              ingress:
                description: An Ingress to this pool with the sites' published hosts.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations, such as those for cert-manager.
                    type: object
                  className:
                    description: The Ingress class; defaults to the Kubernetes cluster's default class.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  tlsSecretName:
                    description: |-
                      The Secret with the certificate for the sites that name none. Without one, those only have plain
                      HTTP.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              memory:
                default: 256Mi
                description: How much memory each node uses for the bodies of popular objects.
                maxLength: 24
                pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                type: string
                x-kubernetes-validations:
                - message: "must be at least 1Mi, as in 256Mi: a node refuses less"
                  rule: quantity(self).compareTo(quantity('1Mi')) >= 0
              minReadySeconds:
                default: 0
                description: Seconds for which a node must be ready before it counts as available.
                format: int32
                maximum: 3600.0
                minimum: 0.0
                type: integer
              perMachine:
                default: false
                description: |-
                  Whether to run one node on each Kubernetes node that `pod` allows, instead of `replicas`
                  nodes: for clients that use the node on their own Kubernetes node. A DaemonSet creates
                  their pods, unless they have volumes. They are replaced without a surge.
                type: boolean
              pod:
                default: {}
                description: |-
                  Where the nodes run, and additions to their pods. They are always spread over zones and
                  Kubernetes nodes.
                properties:
                  affinity:
                    description: Affinities, as in a Pod's spec.
                    properties:
                      nodeAffinity:
                        description: Describes node affinity scheduling rules for the pod
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that sat
                            items:
                              description: "An empty preferred scheduling term matches all objects with "
                              properties:
                                preference:
                                  description: A node selector term, associated with the corresponding weig
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels
                                      items:
                                        description: A node selector requirement is a selector that contains valu
                                        properties:
                                          key:
                                            description: The label key that the selector applies to
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: An array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields
                                      items:
                                        description: A node selector requirement is a selector that contains valu
                                        properties:
                                          key:
                                            description: The label key that the selector applies to
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: An array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                weight:
                                  description: Weight associated with matching the corresponding nodeSelect
                                  format: int32
                                  type: integer
                              required:
                              - preference
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not
                            properties:
                              nodeSelectorTerms:
                                description: Required
                                items:
                                  description: A null or empty node selector term matches no objects
                                  properties:
                                    matchExpressions:
                                      description: A list of node selector requirements by node's labels
                                      items:
                                        description: A node selector requirement is a selector that contains valu
                                        properties:
                                          key:
                                            description: The label key that the selector applies to
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: An array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchFields:
                                      description: A list of node selector requirements by node's fields
                                      items:
                                        description: A node selector requirement is a selector that contains valu
                                        properties:
                                          key:
                                            description: The label key that the selector applies to
                                            type: string
                                          operator:
                                            description: Represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: An array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                  type: object
                                type: array
                            required:
                            - nodeSelectorTerms
                            type: object
                        type: object
                      podAffinity:
                        description: Describes pod affinity scheduling rules (e
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that sat
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fi
                              properties:
                                podAffinityTerm:
                                  description: Required
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which po
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term appli
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that t
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinit
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the affinity requirements specified by this field are not
                            items:
                              description: Defines a set of pods (namely those matching the labelSelect
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements
                                      items:
                                        description: A label selector requirement is a selector that contains val
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: values is an array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which po
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term appli
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements
                                      items:
                                        description: A label selector requirement is a selector that contains val
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: values is an array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that t
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                      podAntiAffinity:
                        description: Describes pod anti-affinity scheduling rules (e
                        properties:
                          preferredDuringSchedulingIgnoredDuringExecution:
                            description: The scheduler will prefer to schedule pods to nodes that sat
                            items:
                              description: The weights of all of the matched WeightedPodAffinityTerm fi
                              properties:
                                podAffinityTerm:
                                  description: Required
                                  properties:
                                    labelSelector:
                                      description: A label query over a set of resources, in this case pods
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    matchLabelKeys:
                                      description: MatchLabelKeys is a set of pod label keys to select which po
                                      items:
                                        type: string
                                      type: array
                                    mismatchLabelKeys:
                                      description: MismatchLabelKeys is a set of pod label keys to select which
                                      items:
                                        type: string
                                      type: array
                                    namespaceSelector:
                                      description: A label query over the set of namespaces that the term appli
                                      properties:
                                        matchExpressions:
                                          description: matchExpressions is a list of label selector requirements
                                          items:
                                            description: A label selector requirement is a selector that contains val
                                            properties:
                                              key:
                                                description: key is the label key that the selector applies to
                                                type: string
                                              operator:
                                                description: operator represents a key's relationship to a set of values
                                                type: string
                                              values:
                                                description: values is an array of string values
                                                items:
                                                  type: string
                                                type: array
                                            required:
                                            - key
                                            - operator
                                            type: object
                                          type: array
                                        matchLabels:
                                          additionalProperties:
                                            type: string
                                          description: matchLabels is a map of {key,value} pairs
                                          type: object
                                      type: object
                                    namespaces:
                                      description: namespaces specifies a static list of namespace names that t
                                      items:
                                        type: string
                                      type: array
                                    topologyKey:
                                      description: This pod should be co-located (affinity) or not co-located (
                                      type: string
                                  required:
                                  - topologyKey
                                  type: object
                                weight:
                                  description: weight associated with matching the corresponding podAffinit
                                  format: int32
                                  type: integer
                              required:
                              - podAffinityTerm
                              - weight
                              type: object
                            type: array
                          requiredDuringSchedulingIgnoredDuringExecution:
                            description: If the anti-affinity requirements specified by this field ar
                            items:
                              description: Defines a set of pods (namely those matching the labelSelect
                              properties:
                                labelSelector:
                                  description: A label query over a set of resources, in this case pods
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements
                                      items:
                                        description: A label selector requirement is a selector that contains val
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: values is an array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: MatchLabelKeys is a set of pod label keys to select which po
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: MismatchLabelKeys is a set of pod label keys to select which
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: A label query over the set of namespaces that the term appli
                                  properties:
                                    matchExpressions:
                                      description: matchExpressions is a list of label selector requirements
                                      items:
                                        description: A label selector requirement is a selector that contains val
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to
                                            type: string
                                          operator:
                                            description: operator represents a key's relationship to a set of values
                                            type: string
                                          values:
                                            description: values is an array of string values
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: matchLabels is a map of {key,value} pairs
                                      type: object
                                  type: object
                                namespaces:
                                  description: namespaces specifies a static list of namespace names that t
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: This pod should be co-located (affinity) or not co-located (
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            type: array
                        type: object
                    type: object
                  annotations:
                    additionalProperties:
                      type: string
                    description: Further annotations. The operator's own annotations have precedence.
                    type: object
                  caBundles:
                    description: |-
                      CA certificates that members trust in addition to those of the image, for origins and
                      collectors.
                    items:
                      description: A Secret or ConfigMap with CA certificates, PEM.
                      properties:
                        configMap:
                          description: The name of a ConfigMap.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        key:
                          default: ca.crt
                          description: The key with the certificates.
                          maxLength: 253
                          minLength: 1
                          type: string
                        secret:
                          description: The name of a Secret.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                      type: object
                      x-kubernetes-validations:
                      - message: a CA bundle needs exactly one of secret and configMap
                        rule: has(self.secret) != has(self.configMap)
                    maxItems: 16
                    type: array
                  env:
                    description: Further environment variables. Those that the operator sets cannot be changed.
                    items:
                      description: An environment variable.
                      properties:
                        name:
                          description: Its name.
                          maxLength: 256
                          minLength: 1
                          pattern: ^[A-Za-z_][A-Za-z0-9_]*$
                          type: string
                        value:
                          description: Its value. For secret values, use valueFrom.
                          maxLength: 4096
                          nullable: true
                          type: string
                        valueFrom:
                          description: The Secret or ConfigMap with the value.
                          nullable: true
                          properties:
                            configMapKeyRef:
                              description: A key of a ConfigMap.
                              nullable: true
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: The object's name.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                            secretKeyRef:
                              description: A key of a Secret.
                              nullable: true
                              properties:
                                key:
                                  description: The key.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                name:
                                  description: The object's name.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - key
                              - name
                              type: object
                          type: object
                          x-kubernetes-validations:
                          - message: valueFrom needs exactly one of secretKeyRef and configMapKeyRef
                            rule: has(self.secretKeyRef) != has(self.configMapKeyRef)
                      required:
                      - name
                      type: object
                      x-kubernetes-validations:
                      - message: "a variable has a value or a valueFrom: leave one of them out"
                        rule: "!(has(self.value) && has(self.valueFrom))"
                    maxItems: 64
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Further labels. The operator's own labels have precedence.
                    type: object
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: Labels of the Kubernetes nodes that may run the pods.
                    type: object
                  priorityClassName:
                    description: The priority class.
                    nullable: true
                    type: string
                  runtimeClassName:
                    description: The runtime class.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  schedulerName:
                    description: The scheduler.
                    nullable: true
                    type: string
                  tolerations:
                    description: Taints of Kubernetes nodes that the pods tolerate.
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                  topologySpreadConstraints:
                    description: |-
                      How the pods are spread, as in a Pod's spec. Without a labelSelector, the constraint applies
                      to pods of the same kind. It replaces the operator's own constraint with the same
                      topologyKey, which never blocks scheduling.
                    items:
                      description: TopologySpreadConstraint specifies how to spread matching po
                      properties:
                        labelSelector:
                          description: LabelSelector is used to find matching pods
                          properties:
                            matchExpressions:
                              description: matchExpressions is a list of label selector requirements
                              items:
                                description: A label selector requirement is a selector that contains val
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to
                                    type: string
                                  operator:
                                    description: operator represents a key's relationship to a set of values
                                    type: string
                                  values:
                                    description: values is an array of string values
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: matchLabels is a map of {key,value} pairs
                              type: object
                          type: object
                        matchLabelKeys:
                          description: MatchLabelKeys is a set of pod label keys to select the pods
                          items:
                            type: string
                          type: array
                        maxSkew:
                          description: MaxSkew describes the degree to which pods may be unevenly d
                          format: int32
                          type: integer
                        minDomains:
                          description: MinDomains indicates a minimum number of eligible domains
                          format: int32
                          type: integer
                        nodeAffinityPolicy:
                          description: NodeAffinityPolicy indicates how we will treat Pod's nodeAff
                          type: string
                        nodeTaintsPolicy:
                          description: NodeTaintsPolicy indicates how we will treat node taints whe
                          type: string
                        topologyKey:
                          description: TopologyKey is the key of node labels
                          type: string
                        whenUnsatisfiable:
                          description: WhenUnsatisfiable indicates how to deal with a pod if it doe
                          type: string
                      required:
                      - maxSkew
                      - topologyKey
                      - whenUnsatisfiable
                      type: object
                    maxItems: 16
                    type: array
                  volumes:
                    description: Further volumes.
                    items:
                      description: A volume and its folder.
                      properties:
                        configMap:
                          description: The name of a ConfigMap.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        mountPath:
                          description: The folder at which it is mounted, such as `/etc/origin`.
                          maxLength: 256
                          minLength: 2
                          pattern: ^(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$
                          type: string
                        persistentVolumeClaim:
                          description: The name of a claim that all members can use at the same time.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        secret:
                          description: The name of a Secret.
                          maxLength: 253
                          minLength: 1
                          nullable: true
                          type: string
                        writable:
                          description: Whether members can write to it. Secrets and ConfigMaps are always read-only.
                          type: boolean
                      required:
                      - mountPath
                      type: object
                      x-kubernetes-validations:
                      - message: a volume needs exactly one of secret, configMap and persistentVolumeClaim
                        rule: "[has(self.secret), has(self.configMap), has(self.persistentVolumeClaim)].filter(it, it).size() == 1"
                      - message: "mountPath is, or is above or below, a folder that members use themselves: choose another, such as /etc/origin"
                        rule: "!['/etc/shoal', '/var/lib/shoal', '/tmp', '/etc/ssl/certs', '/usr'].exists(own, (self.mountPath + '/').startsWith(own + '/') || (own + '/').startsWith(self.mountPath + '/'))"
                    maxItems: 32
                    type: array
                type: object
              registryMirror:
                description: |-
                  Makes the container runtime on each Kubernetes node pull through the local Shoal node.
                  Needs `perMachine`.
                nullable: true
                properties:
                  fallback:
                    description: When the runtime pulls from the registry instead of the node.
                    enum:
                    - OnError
                    - WhenUnready
                    nullable: true
                    type: string
                  hostsDir:
                    default: /etc/containerd/certs.d
                    description: |-
                      The folder with the runtime's registry configuration on the Kubernetes nodes: containerd's
                      `config_path`. For CRI-O, the default stands for `/etc/containers/registries.conf.d`.
                    maxLength: 256
                    pattern: ^(/\.?[A-Za-z0-9_][-A-Za-z0-9_.]*)+/?$
                    type: string
                  port:
                    default: 7480
                    description: >-
                      The port on each Kubernetes node's loopback address at which the runtime
                      reaches the node.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    type: integer
                  registries:
                    description: |-
                      The registries, by their names in images: `docker.io`, `registry.example.com:5000`, or a
                      pattern such as `*.azurecr.io`. A site of the cluster must serve them for the host `127.0.0.1`.
                    items:
                      maxLength: 253
                      pattern: >-
                        ^([a-z0-9]([-a-z0-9.]*[a-z0-9])?|([a-z0-9*][-a-z0-9*]*\.)+[a-z][a-z0-9]*)(:[0-9]{1,5})?$
                      type: string
                    maxItems: 32
                    minItems: 1
                    type: array
                  runtime:
                    description: The runtime whose configuration the pods write.
                    enum:
                    - Containerd
                    - CRI-O
                    - Manual
                    nullable: true
                    type: string
                required:
                - registries
                type: object
                x-kubernetes-validations:
                - message: "CRI-O does not name the registry to the mirror of a pattern: name each registry"
                  rule: "!has(self.runtime) || self.runtime != 'CRI-O' || self.registries.all(r, !r.contains('*'))"
                - message: "with a pattern, fallback: WhenUnready would block all other registries: name each registry"
                  rule: "!has(self.fallback) || self.fallback != 'WhenUnready' || self.registries.all(r, !r.contains('*'))"
              replaceAfterSeconds:
                default: 600
                description: |-
                  Seconds after which a node is replaced, with an empty volume, if no Kubernetes node can run
                  it on its volume: a local disk is lost with its machine.
                format: int32
                maximum: 86400.0
                minimum: 60.0
                type: integer
              replicas:
                default: 2
                description: The number of nodes. With autoscaling, only the initial number.
                format: int32
                maximum: 1000.0
                minimum: 0.0
                type: integer
              resources:
                default: {}
                description: The resources of each node.
                properties:
                  limits:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: The upper limits.
                    type: object
                  requests:
                    additionalProperties:
                      description: |-
                        Quantity is a fixed-point representation of a number. It provides convenient marshaling/unmarshaling in JSON and YAML, in addition to String() and AsInt64() accessors.

                        The serialization format is:

                        ``` <quantity>        ::= <signedNumber><suffix>

                        	(Note that <suffix> may be empty, from the "" case in <decimalSI>.)

                        <digit>           ::= 0 | 1 | ... | 9 <digits>          ::= <digit> | <digit><digits> <number>          ::= <digits> | <digits>.<digits> | <digits>. | .<digits> <sign>            ::= "+" | "-" <signedNumber>    ::= <number> | <sign><number> <suffix>          ::= <binarySI> | <decimalExponent> | <decimalSI> <binarySI>        ::= Ki | Mi | Gi | Ti | Pi | Ei

                        	(International System of units; See: http://physics.nist.gov/cuu/Units/binary.html)

                        <decimalSI>       ::= m | "" | k | M | G | T | P | E

                        	(Note that 1024 = 1Ki but 1000 = 1k; I didn't choose the capitalization.)

                        <decimalExponent> ::= "e" <signedNumber> | "E" <signedNumber> ```

                        No matter which of the three exponent forms is used, no quantity may represent a number greater than 2^63-1 in magnitude, nor may it have more than 3 decimal places. Numbers larger or more precise will be capped or rounded up. (E.g.: 0.1m will rounded up to 1m.) This may be extended in the future if we require larger or smaller quantities.

                        When a Quantity is parsed from a string, it will remember the type of suffix it had, and will use the same type again when it is serialized.

                        Before serializing, Quantity will be put in "canonical form". This means that Exponent/suffix will be adjusted up or down (with a corresponding increase or decrease in Mantissa) such that:

                        - No precision is lost - No fractional digits will be emitted - The exponent (or suffix) is as large as possible.

                        The sign will be omitted unless the number is negative.

                        Examples:

                        - 1.5 will be serialized as "1500m" - 1.5Gi will be serialized as "1536Mi"

                        Note that the quantity will NEVER be internally represented by a floating point number. That is the whole point of this exercise.

                        Non-canonical values will still parse as long as they are well formed, but will be re-emitted in their canonical form. (So always use canonical form, or don't diff.)

                        This format is intended to make it difficult to use these numbers without writing some sort of special handling code in the hopes that that will cause implementors to also use a fixed point implementation.
                      x-kubernetes-int-or-string: true
                    description: "What is reserved, as in `cpu: 500m`, `memory: 1Gi`."
                    type: object
                type: object
              service:
                description: >-
                  A service for clients with only the nodes of this pool, in addition to the
                  cluster's.
                nullable: true
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations, such as those for a cloud's load balancer.
                    type: object
                  externalTrafficPolicy:
                    description: Which nodes receive requests from outside the Kubernetes cluster.
                    enum:
                    - Cluster
                    - Local
                    nullable: true
                    type: string
                  ipFamilies:
                    description: The IP families, the preferred one first.
                    items:
                      description: An IP family.
                      enum:
                      - IPv4
                      - IPv6
                      type: string
                    maxItems: 2
                    type: array
                  ipFamilyPolicy:
                    description: One IP family or both.
                    enum:
                    - SingleStack
                    - PreferDualStack
                    - RequireDualStack
                    nullable: true
                    type: string
                  loadBalancerClass:
                    description: >-
                      The class of the load balancer; defaults to the Kubernetes cluster's default
                      class.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: Address ranges from which the load balancer accepts clients; all by default.
                    items:
                      maxLength: 64
                      minLength: 3
                      type: string
                    maxItems: 64
                    type: array
                  nodePort:
                    description: The port on every Kubernetes node; chosen by Kubernetes by default.
                    format: int32
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  trafficDistribution:
                    description: |-
                      Which nodes receive requests from inside the Kubernetes cluster: `PreferClose` for those
                      nearby.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  type:
                    default: ClusterIP
                    description: Its type.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
                x-kubernetes-validations:
                - message: service.loadBalancerClass needs service.type LoadBalancer
                  rule: self.type == 'LoadBalancer' || !has(self.loadBalancerClass)
                - message: >-
                    service.externalTrafficPolicy and nodePort need service.type NodePort or
                    LoadBalancer
                  rule: >-
                    self.type != 'ClusterIP' || (!has(self.externalTrafficPolicy) &&
                    !has(self.nodePort))
              storage:
                default:
                  size: 10Gi
                  type: Ephemeral
                description: Where a node stores objects.
                properties:
                  request:
                    description: |-
                      Whether nodes with `Ephemeral` storage request `size` from their Kubernetes nodes. If unset,
                      a new pool does, and an existing pool stays as it is.
                    nullable: true
                    type: boolean
                  size:
                    default: 10Gi
                    description: |-
                      Its size. The store uses up to nine tenths of it, and a smaller part below 1Gi. Existing
                      volumes grow if their storage class allows that, and never shrink.
                    maxLength: 24
                    pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                    x-kubernetes-validations:
                    - message: "must be at least 20Mi, as in 50Gi: a node refuses a smaller store"
                      rule: quantity(self).compareTo(quantity('20Mi')) >= 0
                  storageClassName:
                    description: |-
                      The storage class of volumes; defaults to the Kubernetes cluster's default class. Existing
                      volumes keep their class.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  type:
                    default: Ephemeral
                    description: The kind of storage. It cannot change.
                    enum:
                    - Ephemeral
                    - Volume
                    type: string
                type: object
                x-kubernetes-validations:
                - message: "storage.type cannot change: make a new pool, and delete this one when it is ready"
                  rule: self.type == oldSelf.type
              updateStrategy:
                default:
                  maxSurge: 1
                  maxUnavailable: 0
                description: |-
                  How nodes are updated for a new image or other options. A node with a volume restarts on it;
                  other nodes are replaced.
                properties:
                  maxSurge:
                    default: 1
                    description: |-
                      Most additional nodes during an update: a number, or a percentage such as `10%`, rounded up.
                      None for nodes with volumes or with `perMachine`.
                    maxLength: 4
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    pattern: ^([1-9][0-9]?|100)%$
                    x-kubernetes-int-or-string: true
                  maxUnavailable:
                    default: 0
                    description: |-
                      Most missing nodes during an update: a number, or a percentage such as `10%`, rounded down
                      to at least one. At least one for nodes with volumes or with `perMachine`.
                    maxLength: 4
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    pattern: ^([1-9][0-9]?|100)%$
                    x-kubernetes-int-or-string: true
                type: object
                x-kubernetes-validations:
                - message: >-
                    updateStrategy needs maxSurge or maxUnavailable above 0, or no node could ever
                    be replaced
                  rule: string(self.maxSurge) != '0' || string(self.maxUnavailable) != '0'
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: "clusterRef cannot change: the nodes' data belongs to their cluster; make a new pool"
              rule: self.clusterRef.name == oldSelf.clusterRef.name
            - message: "perMachine and autoscaling both set the number of nodes: leave one of them out"
              rule: "!self.perMachine || !has(self.autoscaling)"
            - message: "registryMirror needs perMachine: true, so that every Kubernetes node has a node of its own"
              rule: "!has(self.registryMirror) || self.perMachine"
            - message: "a pool with perMachine cannot be scaled: leave replicas as it is, and choose its Kubernetes nodes with pod.nodeSelector, or set perMachine to false"
              rule: "!self.perMachine || !oldSelf.perMachine || self.replicas in [oldSelf.replicas, 2]"
          status:
            default:
              observedGeneration: -1
            description: The observed state, and what the operator does.
            nullable: true
            properties:
              autoscaling:
                description: The last decision of autoscaling.
                nullable: true
                properties:
                  changedAt:
                    description: When the number last changed, in Unix seconds.
                    format: int64
                    type: integer
                  desiredReplicas:
                    description: The number of nodes.
                    format: int32
                    type: integer
                  diskNeeds:
                    description: >-
                      The most nodes whose disks were needed within `keepCacheSeconds`, and lower
                      needs since.
                    items:
                      description: A number of nodes whose disks were needed.
                      properties:
                        neededAt:
                          description: When they were last needed, in Unix seconds.
                          format: int64
                          type: integer
                        replicas:
                          description: The number of nodes.
                          format: int32
                          type: integer
                      required:
                      - neededAt
                      - replicas
                      type: object
                    type: array
                  ignoredReplicas:
                    description: The value of `spec.replicas`, which has no effect once autoscaling has begun.
                    format: int32
                    nullable: true
                    type: integer
                  pendingReplicas:
                    description: The number of nodes after the running delay, if the load stays as it is.
                    format: int32
                    nullable: true
                    type: integer
                  reason:
                    description: The latest load, and its target. Events have the reasons for earlier changes.
                    type: string
                required:
                - changedAt
                - desiredReplicas
                - reason
                type: object
              conditions:
                description: Ready, Progressing, Degraded, ScalingActive, ScalingLimited, VolumesDiffer.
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
              desiredReplicas:
                default: 0
                description: The wanted number of nodes, by the spec or by autoscaling.
                format: int32
                type: integer
              drainingReplicas:
                default: 0
                description: Nodes that are leaving.
                format: int32
                type: integer
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              plan:
                description: What the operator does next, and what that waits for.
                items:
                  description: A step of a plan.
                  properties:
                    blockedBy:
                      description: The gate for which the step waits; empty if it does not wait.
                      type: string
                    detail:
                      description: Why the gate is closed.
                      type: string
                    op:
                      description: What to do.
                      type: string
                    target:
                      description: The member.
                      type: string
                    why:
                      description: The reason.
                      type: string
                  required:
                  - op
                  - why
                  type: object
                type: array
              readyReplicas:
                default: 0
                description: Nodes that are ready.
                format: int32
                type: integer
              replacing:
                description: "With `perMachine`: the Kubernetes nodes whose nodes an update is replacing now."
                items:
                  type: string
                type: array
              replicas:
                default: 0
                description: All nodes, including those that are leaving.
                format: int32
                type: integer
              restartedAt:
                description: The time of the last `kubectl rollout restart` that the operator has seen.
                nullable: true
                type: string
              selector:
                default: ""
                description: Selects the nodes, for autoscalers.
                type: string
              storageRequested:
                default: false
                description: Whether new nodes request `storage.size` as ephemeral storage.
                type: boolean
              updatedReplicas:
                default: 0
                description: Nodes with the current settings.
                format: int32
                type: integer
            type: object
        required:
        - spec
        title: CachePool
        type: object
        x-kubernetes-validations:
        - message: "a pool's name has 1 to 40 lower-case letters, digits and '-', and begins with a letter: pods and certificates are named after it; choose another name"
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cacheprefetches.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CachePrefetch
    plural: cacheprefetches
    shortNames:
    - cprefetch
    singular: cacheprefetch
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].status
      name: Complete
      type: string
    - jsonPath: .status.total
      name: Total
      type: integer
    - jsonPath: .status.done
      name: Done
      type: integer
    - jsonPath: .status.failed
      name: Failed
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Complete")].message
      name: Message
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Content that a Shoal cluster fetches before clients request it. It runs once.
        properties:
          spec:
            description: "A prefetch: the nodes fetch this content before clients request it. It runs once."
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
              loginSecretName:
                description: |-
                  A Secret with the login for private content in `names`. It needs the label
                  `shoal.dev/login: "true"`. By default, the site's credentials are used.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              names:
                description: "Content by name: images, models, datasets, prefixes, playlists and sitemaps."
                items:
                  description: An image, a model, a dataset, a bucket's prefix, a playlist, a sitemap or a URL.
                  properties:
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
                    name:
                      description: |-
                        The content: `image:nginx:1.27`, `model:ORG/NAME@REVISION`, `dataset:ORG/NAME`,
                        `ollama:llama3:8b`, `s3://BUCKET/PREFIX`, `hls:URL`, `sitemap:URL`, or a URL.
                      maxLength: 1024
                      minLength: 1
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
                    site:
                      description: |-
                        The site's name, or the URL at which clients reach it. By default, the only site that serves
                        the content.
                      maxLength: 256
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 100
                minItems: 1
                type: array
              to:
                description: The nodes that fetch the content; all by default.
                nullable: true
                properties:
                  count:
                    description: Only this many nodes.
                    format: int32
                    minimum: 1.0
                    nullable: true
                    type: integer
                  pool:
                    description: Only nodes of this CachePool.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                  zone:
                    description: Only nodes in this zone.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              ttlSecondsAfterFinished:
                description: Seconds after the end of the run until this object is deleted; never by default.
                format: int32
                minimum: 0.0
                nullable: true
                type: integer
              urls:
                description: The URLs, as clients request them.
                items:
                  maxLength: 2048
                  minLength: 8
                  type: string
                maxItems: 1000
                minItems: 1
                type: array
                x-kubernetes-validations:
                - message: urls begin with http:// or https://, as clients ask for them
                  rule: self.all(u, u.startsWith('http://') || u.startsWith('https://'))
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: a prefetch runs once and cannot change; make a new CachePrefetch
              rule: self == oldSelf
            - message: a prefetch needs urls or names; set one
              rule: has(self.urls) || has(self.names)
          status:
            description: The progress of a prefetch.
            nullable: true
            properties:
              asked:
                description: The node that runs it.
                nullable: true
                type: string
              bytes:
                default: 0
                description: Bytes fetched.
                format: int64
                type: integer
              conditions:
                description: Complete.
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
              done:
                default: 0
                description: Copies fetched.
                format: int64
                type: integer
              failed:
                default: 0
                description: Copies that could not be fetched.
                format: int64
                type: integer
              failures:
                description: The first failures.
                items:
                  type: string
                type: array
              finishedAt:
                description: When it ended, in Unix seconds.
                format: int64
                nullable: true
                type: integer
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              readyBytes:
                description: How many of those bytes the nodes have.
                format: int64
                nullable: true
                type: integer
              runId:
                description: The cluster's id for the run.
                nullable: true
                type: string
              total:
                default: 0
                description: "Copies to fetch: URLs times nodes."
                format: int64
                type: integer
              totalBytes:
                description: "With `names`: the size of all copies to fetch, as far as it is known."
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: CachePrefetch
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cachepurges.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CachePurge
    plural: cachepurges
    shortNames:
    - cpurge
    singular: cachepurge
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.conditions[?(@.type=="Complete")].status
      name: Complete
      type: string
    - jsonPath: .status.position
      name: Position
      type: integer
    - jsonPath: .status.conditions[?(@.type=="Complete")].message
      name: Message
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A purge of a Shoal cluster. It runs once; make a new one to purge again.
        properties:
          spec:
            description: |-
              A purge. It runs once: when it is Complete, no node serves the purged objects any more. Create
              another one to purge again.
            properties:
              clusterRef:
                description: |-
                  The cluster. If it is in another namespace, only the CacheSites of the purge's own namespace
                  can be purged, and `site` is the name of such a CacheSite.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace; this object's by default. A cluster in another namespace must allow this one by
                      `allowedSites`.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              loginSecretName:
                description: |-
                  A Secret with the login for private content in `purges`. It needs the label
                  `shoal.dev/login: "true"`. By default, the site's credentials are used.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              purges:
                description: What to purge.
                items:
                  description: A URL, a prefix, a tag of a site, a whole site, or content by name.
                  properties:
                    deployment:
                      description: |-
                        With only `site`: the site was deployed. Everything is fetched anew, but scripts, styles and fonts
                        that its origin no longer has are served for another day.
                      nullable: true
                      type: boolean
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
                    name:
                      description: >-
                        Content by name, such as `image:nginx:1.27`, `model:ORG/NAME` or
                        `s3://BUCKET/PREFIX`.
                      maxLength: 1024
                      minLength: 1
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
                    prefix:
                      description: A URL without a wildcard. Everything under it is purged, by whole path segments.
                      maxLength: 8192
                      nullable: true
                      pattern: ^https?://
                      type: string
                    site:
                      description: |-
                        The site whose objects are purged: all of them, or those with the tag. With `name`, the site
                        that serves that content, as a name or as the URL at which clients reach it.
                      maxLength: 256
                      minLength: 1
                      nullable: true
                      type: string
                    tag:
                      description: A tag in the responses of the site.
                      maxLength: 256
                      minLength: 1
                      nullable: true
                      type: string
                    url:
                      description: The URL of an object, as clients request it.
                      maxLength: 8192
                      nullable: true
                      pattern: ^https?://
                      type: string
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      name one of url, prefix and site, or set name; tag goes with site, and
                      platforms, include and exclude go with name
                    rule: "has(self.name) ? !has(self.url) && !has(self.prefix) && !has(self.tag) : [has(self.url), has(self.prefix), has(self.site)].filter(x, x).size() == 1 && (!has(self.tag) || has(self.site)) && !has(self.platforms) && !has(self.include) && !has(self.exclude)"
                  - message: deployment purges a whole site; set it with site alone
                    rule: "!has(self.deployment) || has(self.site) && !has(self.tag) && !has(self.name)"
                maxItems: 1000
                minItems: 1
                type: array
              soft:
                default: false
                description: |-
                  Whether purged objects only become stale, and are validated by their origin at the next
                  request.
                type: boolean
              ttlSecondsAfterFinished:
                description: Seconds after the end of the run until this object is deleted; never by default.
                format: int32
                minimum: 0.0
                nullable: true
                type: integer
            required:
            - clusterRef
            - purges
            type: object
            x-kubernetes-validations:
            - message: a purge runs once and cannot change; make a new CachePurge
              rule: self == oldSelf
            - message: a deployment fetches everything anew; leave soft out
              rule: "!has(self.soft) || !self.soft || self.purges.all(p, !has(p.deployment) || !p.deployment)"
          status:
            description: The result of a purge.
            nullable: true
            properties:
              conditions:
                description: Complete.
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
              done:
                default: 0
                description: Successful purges.
                format: int32
                type: integer
              failed:
                default: 0
                description: Failed purges.
                format: int32
                type: integer
              finishedAt:
                description: When it ended, in Unix seconds.
                format: int64
                nullable: true
                type: integer
              nodesAcknowledged:
                default: 0
                description: The number of nodes that have applied each purge, or the lowest if they differ.
                format: int32
                type: integer
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              position:
                description: The position of the last purge in the index.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: CachePurge
        type: object
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: cachesites.shoal.dev
spec:
  group: shoal.dev
  names:
    categories:
    - shoal
    kind: CacheSite
    plural: cachesites
    shortNames:
    - csite
    singular: cachesite
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .spec.origin
      name: Origin
      type: string
    - jsonPath: .spec.hosts
      name: Hosts
      priority: 1
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Healthy")].status
      name: Healthy
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Status
      type: string
    - jsonPath: .status.revision
      name: Revision
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: An origin of a Shoal cluster, with its host names and cache policy.
        properties:
          spec:
            description: >-
              An origin with its host names and cache policy. The site has the name of the
              object. A preset replaces the defaults that are stated here. Times and sizes are
              numbers in the unit that ends their name, or strings such as `5min` and `1GiB`.
              Nodes check the values, and the condition Ready reports errors.
            properties:
              access:
                description: "Store only what HTTP allows to share (`shared`), or also private content, for which the origin authorises each client (`origin`). Default: \"shared\"."
                enum:
                - shared
                - origin
                type: string
              balance:
                description: "Whether origins stand in for each other (`failover`) or share the load (`round-robin`). Default: \"failover\"."
                enum:
                - failover
                - round-robin
                type: string
              betweenBytesTimeoutMs:
                description: See `between_bytes_timeout_ms`.
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              between_bytes_timeout_ms:
                description: "Longest pause within the origin's response body. Default: 30000."
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              browserTtl:
                description: See `browser_ttl`.
                nullable: true
                properties:
                  filesS:
                    description: See `browser_ttl`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  files_s:
                    description: See `browser_ttl`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  pagesS:
                    description: See `browser_ttl`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  pages_s:
                    description: See `browser_ttl`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              browser_ttl:
                description: The lifetimes that browsers get if the origin states none.
                nullable: true
                properties:
                  filesS:
                    description: See `files_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  files_s:
                    description: For the paths of `files`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  pagesS:
                    description: See `pages_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  pages_s:
                    description: For all other paths.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              budget:
                description: Limits for the requests of all nodes together to the origin.
                nullable: true
                properties:
                  bytesPerS:
                    description: See `bytes_per_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  bytes_per_s:
                    description: Bytes of response bodies per second, at least 64 KiB.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  concurrentRequests:
                    description: See `concurrent_requests`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  concurrent_requests:
                    description: >-
                      Requests at a time. A request counts until its body has been read; an event
                      stream (`text/event-stream`) counts only until its headers arrive.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  maxPauseS:
                    description: See `max_pause_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  max_pause_s:
                    description: "Longest pause after a `Retry-After`, up to 600; 0 turns pauses off. Set it alone to get pauses without other limits. Default: 30."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  nodeRequests:
                    description: See `node_requests`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  node_requests:
                    description: "Requests of each node that wait for response headers. Streams and downloads do not count once they have begun. It applies to every site; further requests wait up to `first_byte_timeout_ms`. Default: 512."
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requestsPerS:
                    description: See `requests_per_s`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requests_per_s:
                    description: >-
                      Requests per second, without a unit. An idle node may send a burst of one
                      request plus a tenth of its rate.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  waitMs:
                    description: See `wait_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  wait_ms:
                    description: "How long a client's request waits for the budget. Default: 10000."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              buffer:
                description: Buffers for the uploads and uncached responses of slow clients.
                nullable: true
                properties:
                  chunkedRequests:
                    description: See `chunked_requests`.
                    nullable: true
                    type: boolean
                  chunked_requests:
                    description: >-
                      Also buffer uploads without `Content-Length`. Leave it off if clients read the
                      response while they send.
                    nullable: true
                    type: boolean
                  requestBytes:
                    description: See `request_bytes`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  requestPauseMs:
                    description: See `request_pause_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  request_bytes:
                    description: "Largest upload that is buffered, up to 1 GiB; 0 turns this off. Default: 16777216."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  request_pause_ms:
                    description: "If a client pauses for longer, its upload is streamed, since it may be waiting for the response. Default: 10000."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  responseBytes:
                    description: See `response_bytes`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  response_bytes:
                    description: "Largest uncached response that is buffered, up to 1 GiB; 0 turns this off. Default: 16777216."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              bypass:
                description: Cache nothing.
                nullable: true
                type: boolean
              bypassIf:
                description: See `bypass_if`.
                nullable: true
                properties:
                  headers:
                    description: See `bypass_if`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  query:
                    description: See `bypass_if`.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              bypass_if:
                description: Query parameters and headers that make a request bypass the cache.
                nullable: true
                properties:
                  headers:
                    description: Request headers, such as `x-preview` or `x-requested-with=XMLHttpRequest`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  query:
                    description: Query parameters, such as `preview` or `action=edit`.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              certificate:
                description: >-
                  The Secret with the certificate that the pools' Ingresses show for the site's
                  hosts, instead of their `tlsSecretName`. Only for sites in the cluster's namespace.
                maxLength: 253
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              clientDirectives:
                description: See `client_directives`.
                enum:
                - ignore
                - safe
                - all
                type: string
              clientLimits:
                description: See `client_limits`.
                nullable: true
                properties:
                  burstS:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  burst_s:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  countOnly:
                    description: See `client_limits`.
                    nullable: true
                    type: boolean
                  count_only:
                    description: See `client_limits`.
                    nullable: true
                    type: boolean
                  exempt:
                    description: See `client_limits`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  missesPerS:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  misses_per_s:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requestsPerMin:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requestsPerS:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requests_per_min:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requests_per_s:
                    description: See `client_limits`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              client_directives:
                description: "Clients' `Cache-Control` directives to honour: none (`ignore`); `only-if-cached` and `max-stale` (`safe`); or also `no-cache`, `no-store`, `max-age` and `min-fresh` (`all`), which lets any client bypass the cache. Default: \"safe\"."
                enum:
                - ignore
                - safe
                - all
                type: string
              client_limits:
                description: Limits for each client address at each node; requests over a limit get 429.
                nullable: true
                properties:
                  burstS:
                    description: See `burst_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  burst_s:
                    description: "How many seconds of each rate a client may use at once, up to 3600. Default: 10."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  countOnly:
                    description: See `count_only`.
                    nullable: true
                    type: boolean
                  count_only:
                    description: Count requests over a limit in `shoal_site_limited_total`, but serve them.
                    nullable: true
                    type: boolean
                  exempt:
                    description: Address ranges without limits.
                    items:
                      type: string
                    nullable: true
                    type: array
                  missesPerS:
                    description: See `misses_per_s`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  misses_per_s:
                    description: Requests per second that need the origin, without a unit.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requestsPerMin:
                    description: See `requests_per_min`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requestsPerS:
                    description: See `requests_per_s`.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requests_per_min:
                    description: >-
                      Requests per minute, instead of `requests_per_s`. A client may use them all at
                      once, unless `burst_s` is set.
                    minimum: 0.0
                    nullable: true
                    type: integer
                  requests_per_s:
                    description: Requests per second, without a unit.
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              clusterRef:
                description: The cluster. It cannot change.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace; this object's by default. A cluster in another namespace must allow this one by
                      `allowedSites`.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
              compress:
                description: Compression of cached responses; none by default.
                nullable: true
                properties:
                  codings:
                    description: >-
                      Any of `br`, `zstd` and `gzip`. A client gets the first of those that it
                      prefers most.
                    items:
                      enum:
                      - br
                      - zstd
                      - gzip
                      type: string
                    maxItems: 3
                    nullable: true
                    type: array
                  maxBytes:
                    description: See `max_bytes`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  max_bytes:
                    description: "Largest body that is compressed, up to 32 MiB. Default: 8388608."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  minBytes:
                    description: See `min_bytes`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  min_bytes:
                    description: "Smallest body that is compressed. Default: 1024."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  types:
                    description: "Media types to compress, without parameters. Default: [\"text/html\",\"text/css\",\"text/javascript\",\"text/plain\",\"text/xml\",\"application/javascript\",\"application/json\",\"application/xml\",\"application/atom+xml\",\"application/rss+xml\",\"application/wasm\",\"image/svg+xml\"]."
                    items:
                      maxLength: 128
                      minLength: 3
                      type: string
                    maxItems: 64
                    nullable: true
                    type: array
                type: object
              connectTimeoutMs:
                description: See `connect_timeout_ms`.
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              connect_timeout_ms:
                description: "Timeout for connecting to the origin. Default: 3000."
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              cookies:
                description: >-
                  Cookies that make a request bypass the cache, and cookies to remove from
                  requests.
                nullable: true
                properties:
                  bypass:
                    description: Requests with one of these cookies bypass the cache.
                    items:
                      type: string
                    nullable: true
                    type: array
                  drop:
                    description: Cookies to remove from all requests.
                    items:
                      type: string
                    nullable: true
                    type: array
                  harmless:
                    description: Cookies that are sent, but neither identify a user nor change the response.
                    items:
                      type: string
                    nullable: true
                    type: array
                  keep:
                    description: The only cookies that stay in requests that use the cache; `[]` removes all.
                    items:
                      type: string
                    nullable: true
                    type: array
                  strip:
                    description: Cookies to remove only from requests that use the cache.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              credentials:
                description: How the site authenticates to its origin.
                nullable: true
                properties:
                  everyoneMayRead:
                    description: See `everyone_may_read`.
                    nullable: true
                    type: boolean
                  everyone_may_read:
                    description: >-
                      Whether every client of this site may read the content that the credentials
                      give access to.
                    nullable: true
                    type: boolean
                  identity:
                    allOf:
                    - enum:
                      - aws
                      - google
                      - azure
                    description: "The node's cloud identity that is used instead of a secret: `aws`, `google` or `azure`."
                    nullable: true
                    type: string
                  listings:
                    description: Whether the credentials also read listings of objects, tags and repositories.
                    nullable: true
                    type: boolean
                  paths:
                    description: Globs of the paths for which the credentials are used; all paths if empty.
                    items:
                      type: string
                    nullable: true
                    type: array
                  region:
                    description: "The region in signatures, for `s3`. Default: \"us-east-1\"."
                    nullable: true
                    type: string
                  registries:
                    additionalProperties:
                      type: string
                    description: >-
                      Secrets with `user:password` for the site's `registries`, by the registry's
                      name.
                    nullable: true
                    type: object
                  registryIdentities:
                    additionalProperties:
                      enum:
                      - aws
                      - google
                      - azure
                      type: string
                    description: See `registry_identities`.
                    nullable: true
                    type: object
                  registry_identities:
                    additionalProperties:
                      enum:
                      - aws
                      - google
                      - azure
                      type: string
                    description: Cloud identities for the site's `registries`, by the registry's name.
                    nullable: true
                    type: object
                  scheme:
                    allOf:
                    - enum:
                      - none
                      - basic
                      - bearer
                      - registry
                      - s3
                    description: "How the site logs in: `none`, `basic`, `bearer`, `registry` or `s3`. Default: \"none\"."
                    nullable: true
                    type: string
                  secret:
                    description: "The name of the secret: a file in the directory `node.secrets_dir` of every node."
                    nullable: true
                    type: string
                  service:
                    description: "The service in signatures, for `s3`. Default: \"s3\"."
                    nullable: true
                    type: string
                  tokenHosts:
                    description: See `token_hosts`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  token_hosts:
                    description: Hosts other than the origin's that may issue a registry's tokens.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              deployment:
                description: >-
                  The Deployment in the site's namespace that runs its origin. When the last old
                  pod of a rollout has gone, the operator makes a deployment purge of the site.
                maxLength: 253
                nullable: true
                pattern: ^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$
                type: string
              digests:
                description: Verify content against the SHA-256 digest in its URL or headers.
                nullable: true
                type: boolean
              errorPages:
                additionalProperties:
                  type: string
                description: See `error_pages`.
                nullable: true
                type: object
              error_pages:
                additionalProperties:
                  type: string
                description: HTML for the errors that Shoal generates, by status, such as `502` or `5xx`.
                nullable: true
                type: object
              files:
                description: Which paths are files, and their lifetimes; none by default.
                nullable: true
                properties:
                  defaultS:
                    description: See `default_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  default_s:
                    description: >-
                      Lifetime of a style, script, font, image or film if the origin states none.
                      Downloads get `ttl.default_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  extensions:
                    description: The extensions of files, such as `css`, in any folder and letter case.
                    items:
                      type: string
                    nullable: true
                    type: array
                  noCacheS:
                    description: See `no_cache_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  no_cache_s:
                    description: >-
                      Lifetime of a style, script or font that has `Last-Modified`, and `no-cache` or
                      `max-age=0`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  paths:
                    description: Further paths of files; `*` matches any text.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              firstByteTimeoutMs:
                description: See `first_byte_timeout_ms`.
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              first_byte_timeout_ms:
                description: "Timeout for the origin's response headers. Default: 60000."
                maximum: 600000.0
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              follow:
                description: "Hosts to follow redirects to: exact, or `*.example.com`."
                items:
                  maxLength: 253
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              forwarded:
                description: Forwarding headers for the origin; none by default.
                nullable: true
                properties:
                  addressHeader:
                    description: See `address_header`.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  address_header:
                    description: >-
                      The header in which trusted proxies state the client's address, such as
                      `x-forwarded-for`, `forwarded` or `x-real-ip`; none by default.
                    maxLength: 64
                    minLength: 1
                    nullable: true
                    type: string
                  send:
                    allOf:
                    - enum:
                      - none
                      - x-forwarded
                      - forwarded
                    description: "The headers to send: `none`, `x-forwarded` or `forwarded`. Default: \"none\"."
                    nullable: true
                    type: string
                  sharedAddress:
                    description: See `shared_address`.
                    nullable: true
                    type: boolean
                  shared_address:
                    description: Whether requests with a shareable response contain the client's address too.
                    nullable: true
                    type: boolean
                  trust:
                    description: >-
                      Address ranges of trusted proxies, whose `X-Forwarded-Proto` and `-Host` are
                      honoured.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              health:
                description: When one of several origins is marked down.
                nullable: true
                properties:
                  everyMs:
                    description: See `every_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  every_ms:
                    description: "Interval of active checks. Default: 5000."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  failures:
                    description: "Consecutive failures after which an origin is marked down and tried last. Default: 3."
                    minimum: 0.0
                    nullable: true
                    type: integer
                  path:
                    description: >-
                      Path for active checks. No response, or a status of 500 or more, marks the
                      origin down; any other status marks it up.
                    nullable: true
                    type: string
                  retryMs:
                    description: See `retry_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  retry_ms:
                    description: "How long an origin stays marked down. Default: 10000."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              hostHeader:
                description: See `host_header`.
                enum:
                - origin
                - client
                type: string
              host_header:
                description: "The `Host` sent to the origin: its own (`origin`) or the client's (`client`). Default: \"origin\"."
                enum:
                - origin
                - client
                type: string
              hosts:
                description: "Host names: exact, `*.example.com` for all subdomains, or `*`. With a preset, the default is the site's name and the origin's host."
                items:
                  maxLength: 253
                  minLength: 1
                  type: string
                maxItems: 64
                minItems: 1
                nullable: true
                type: array
                x-kubernetes-validations:
                - message: "hosts are names without scheme, port and path: example.com, *.example.com, or *"
                  rule: >-
                    self.all(h,
                    h.matches('^(\\*|(\\*\\.)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?)$'))
              http2:
                description: Use HTTP/2 with `https://` origins that offer it, and for all gRPC calls.
                nullable: true
                type: boolean
              https:
                description: Whether to `redirect` clients to HTTPS, and to which `port`.
                nullable: true
                properties:
                  port:
                    description: "The port in redirects, as clients see it. Default: 443."
                    maximum: 65535.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  redirect:
                    description: Redirect requests without TLS to HTTPS.
                    nullable: true
                    type: boolean
                type: object
              key:
                description: The parts of a request that form the cache key.
                nullable: true
                properties:
                  cookies:
                    description: Cookies in the cache key.
                    items:
                      type: string
                    nullable: true
                    type: array
                  headers:
                    description: Request headers in the cache key.
                    items:
                      type: string
                    nullable: true
                    type: array
                  ignore:
                    description: >-
                      Query parameters to leave out; `*` matches any text, and `@tracking` those of
                      campaigns.
                    items:
                      type: string
                    nullable: true
                    type: array
                  query:
                    description: "Query parameters in the cache key: `\"all\"`, `\"none\"`, or a list of names. Default: \"all\"."
                    nullable: true
                    pattern: ^(all|none)$
                    x-kubernetes-preserve-unknown-fields: true
                  scheme:
                    description: Cache `http` and `https` separately.
                    nullable: true
                    type: boolean
                  sort:
                    description: Ignore the order of query parameters.
                    nullable: true
                    type: boolean
                  strip:
                    description: >-
                      Never send the parameters outside the cache key with a request that uses the
                      cache.
                    nullable: true
                    type: boolean
                type: object
              links:
                description: Hosts whose links in documents are rewritten to point to the cache.
                items:
                  maxLength: 259
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              maxObjectBytes:
                description: See `max_object_bytes`.
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              maxUploadBytes:
                description: See `max_upload_bytes`.
                minimum: 0.0
                nullable: true
                x-kubernetes-int-or-string: true
              max_object_bytes:
                description: "Largest body that is cached. Default: 68719476736."
                minimum: 1.0
                nullable: true
                x-kubernetes-int-or-string: true
              max_upload_bytes:
                description: "Largest request body; larger ones get 413. 0 is no limit. Default: 0."
                minimum: 0.0
                nullable: true
                x-kubernetes-int-or-string: true
              methods:
                description: Allowed methods; others get 405. Empty allows all except `CONNECT` and `TRACE`.
                items:
                  maxLength: 32
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              modelHub:
                description: See `model_hub`.
                nullable: true
                type: boolean
              model_hub:
                description: Adapt to the API of Hugging Face.
                nullable: true
                type: boolean
              moreOrigins:
                description: See `more_origins`.
                items:
                  maxLength: 512
                  minLength: 1
                  type: string
                maxItems: 7
                nullable: true
                type: array
                x-kubernetes-validations:
                - message: >-
                    more_origins are http:// or https:// with host and port, without user, path and
                    query
                  rule: self.all(o, o.matches('^https?://[^/?#@]+/?$'))
              more_origins:
                description: Up to 7 further origins with the same content.
                items:
                  maxLength: 512
                  minLength: 1
                  type: string
                maxItems: 7
                nullable: true
                type: array
                x-kubernetes-validations:
                - message: >-
                    more_origins are http:// or https:// with host and port, without user, path and
                    query
                  rule: self.all(o, o.matches('^https?://[^/?#@]+/?$'))
              origin:
                description: >-
                  The origin's `http://` or `https://` URL, without a path. Most presets have a
                  default.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
                x-kubernetes-validations:
                - message: >-
                    origin is http:// or https:// with host and port, without user, path and query,
                    as in https://origin.example.com
                  rule: self.matches('^https?://[^/?#@]+/?$')
              originHost:
                description: See `origin_host`.
                nullable: true
                type: string
              originPath:
                description: See `origin_path`.
                nullable: true
                type: string
              originTls:
                description: See `origin_tls`.
                nullable: true
                properties:
                  ca:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  clientCert:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  clientKey:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  client_cert:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  client_key:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  serverName:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                  server_name:
                    description: See `origin_tls`.
                    nullable: true
                    type: string
                type: object
              origin_host:
                description: A fixed `Host` for the origin, instead of its own.
                nullable: true
                type: string
              origin_path:
                description: >-
                  A path that is put before the path of every request to the origin, such as
                  `/bucket/www`.
                nullable: true
                type: string
              origin_tls:
                description: >-
                  CA, server name and client certificate for the origin. The files are in
                  `node.secrets_dir`.
                nullable: true
                properties:
                  ca:
                    description: "PEM file with more CAs, trusted for all hosts of this site: origins, registries, redirects, links and token servers."
                    nullable: true
                    type: string
                  clientCert:
                    description: See `client_cert`.
                    nullable: true
                    type: string
                  clientKey:
                    description: See `client_key`.
                    nullable: true
                    type: string
                  client_cert:
                    description: PEM file with the certificate chain that nodes present.
                    nullable: true
                    type: string
                  client_key:
                    description: PEM file with the private key; `client_cert` by default.
                    nullable: true
                    type: string
                  serverName:
                    description: See `server_name`.
                    nullable: true
                    type: string
                  server_name:
                    description: >-
                      The name that is sent in the handshake and expected in the certificate, instead
                      of the origin's host. `Host` does not change.
                    nullable: true
                    type: string
                type: object
              pages:
                description: The pages for folders and for unknown paths.
                nullable: true
                properties:
                  fallback:
                    description: The page for all unknown paths except those of `files`, such as `/index.html`.
                    nullable: true
                    type: string
                  index:
                    description: >-
                      The file that stands for a folder in a bucket, such as `index.html`; `""` for
                      none.
                    nullable: true
                    type: string
                type: object
              parentToken:
                description: See `parent_token`.
                nullable: true
                type: string
              parent_token:
                description: >-
                  A file in `node.secrets_dir`, with the token by which the site follows the
                  purges of the cluster at its `origin`.
                nullable: true
                type: string
              parts:
                description: "Which large objects are stored in parts: none (`off`), those first requested by range (`ranges`), or `all`. Default: \"ranges\"."
                enum:
                - "off"
                - ranges
                - all
                type: string
              path:
                description: >-
                  Rules with a `prefix`, `glob` or `extensions` that override the site's keys.
                  The first match applies.
                items:
                  properties:
                    balance:
                      allOf:
                      - enum:
                        - failover
                        - round-robin
                      description: Replaces the site's `balance`.
                      nullable: true
                      type: string
                    betweenBytesTimeoutMs:
                      description: See `between_bytes_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    between_bytes_timeout_ms:
                      description: Replaces the site's `between_bytes_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    browserTtl:
                      description: See `browser_ttl`.
                      nullable: true
                      properties:
                        filesS:
                          description: See `browser_ttl`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        files_s:
                          description: See `browser_ttl`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        pagesS:
                          description: See `browser_ttl`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        pages_s:
                          description: See `browser_ttl`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                      type: object
                    browser_ttl:
                      description: Replaces the site's `browser_ttl`.
                      nullable: true
                      properties:
                        filesS:
                          description: See `files_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        files_s:
                          description: For the paths of `files`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        pagesS:
                          description: See `pages_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        pages_s:
                          description: For all other paths.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                      type: object
                    budget:
                      description: >-
                        A budget of its own, with the site's limits where it sets none; `{}` for no
                        limits.
                      nullable: true
                      properties:
                        bytesPerS:
                          description: See `bytes_per_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        bytes_per_s:
                          description: Bytes of response bodies per second, at least 64 KiB.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        concurrentRequests:
                          description: See `concurrent_requests`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        concurrent_requests:
                          description: >-
                            Requests at a time. A request counts until its body has been read; an event
                            stream (`text/event-stream`) counts only until its headers arrive.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        maxPauseS:
                          description: See `max_pause_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        max_pause_s:
                          description: "Longest pause after a `Retry-After`, up to 600; 0 turns pauses off. Set it alone to get pauses without other limits. Default: 30."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        nodeRequests:
                          description: See `node_requests`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        node_requests:
                          description: "Requests of each node that wait for response headers. Streams and downloads do not count once they have begun. It applies to every site; further requests wait up to `first_byte_timeout_ms`. Default: 512."
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerS:
                          description: See `requests_per_s`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requests_per_s:
                          description: >-
                            Requests per second, without a unit. An idle node may send a burst of one
                            request plus a tenth of its rate.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        waitMs:
                          description: See `wait_ms`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        wait_ms:
                          description: "How long a client's request waits for the budget. Default: 10000."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                      type: object
                    buffer:
                      description: Replaces the site's `buffer`.
                      nullable: true
                      properties:
                        chunkedRequests:
                          description: See `chunked_requests`.
                          nullable: true
                          type: boolean
                        chunked_requests:
                          description: >-
                            Also buffer uploads without `Content-Length`. Leave it off if clients read the
                            response while they send.
                          nullable: true
                          type: boolean
                        requestBytes:
                          description: See `request_bytes`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        requestPauseMs:
                          description: See `request_pause_ms`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        request_bytes:
                          description: "Largest upload that is buffered, up to 1 GiB; 0 turns this off. Default: 16777216."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        request_pause_ms:
                          description: "If a client pauses for longer, its upload is streamed, since it may be waiting for the response. Default: 10000."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        responseBytes:
                          description: See `response_bytes`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        response_bytes:
                          description: "Largest uncached response that is buffered, up to 1 GiB; 0 turns this off. Default: 16777216."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                      type: object
                    bypass:
                      description: Replaces the site's `bypass`.
                      nullable: true
                      type: boolean
                    bypassIf:
                      description: See `bypass_if`.
                      nullable: true
                      properties:
                        headers:
                          description: See `bypass_if`.
                          items:
                            type: string
                          nullable: true
                          type: array
                        query:
                          description: See `bypass_if`.
                          items:
                            type: string
                          nullable: true
                          type: array
                      type: object
                    bypass_if:
                      description: Adds to the site's `bypass_if`.
                      nullable: true
                      properties:
                        headers:
                          description: Further request headers; `[]` for none, not even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                        query:
                          description: Further query parameters; `[]` for none, not even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                      type: object
                    clientDirectives:
                      allOf:
                      - enum:
                        - ignore
                        - safe
                        - all
                      description: See `client_directives`.
                      nullable: true
                      type: string
                    clientLimits:
                      description: See `client_limits`.
                      nullable: true
                      properties:
                        burstS:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        burst_s:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        countOnly:
                          description: See `client_limits`.
                          nullable: true
                          type: boolean
                        count_only:
                          description: See `client_limits`.
                          nullable: true
                          type: boolean
                        exempt:
                          description: See `client_limits`.
                          items:
                            type: string
                          nullable: true
                          type: array
                        missesPerS:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        misses_per_s:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerMin:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerS:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requests_per_min:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requests_per_s:
                          description: See `client_limits`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                      type: object
                    client_directives:
                      allOf:
                      - enum:
                        - ignore
                        - safe
                        - all
                      description: Replaces the site's `client_directives`.
                      nullable: true
                      type: string
                    client_limits:
                      description: Limits of its own, with the site's rates where it sets none; `{}` for no limits.
                      nullable: true
                      properties:
                        burstS:
                          description: See `burst_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        burst_s:
                          description: "How many seconds of each rate a client may use at once, up to 3600. Default: 10."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        countOnly:
                          description: See `count_only`.
                          nullable: true
                          type: boolean
                        count_only:
                          description: Count requests over a limit in `shoal_site_limited_total`, but serve them.
                          nullable: true
                          type: boolean
                        exempt:
                          description: Address ranges without limits.
                          items:
                            type: string
                          nullable: true
                          type: array
                        missesPerS:
                          description: See `misses_per_s`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        misses_per_s:
                          description: Requests per second that need the origin, without a unit.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerMin:
                          description: See `requests_per_min`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requestsPerS:
                          description: See `requests_per_s`.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requests_per_min:
                          description: >-
                            Requests per minute, instead of `requests_per_s`. A client may use them all at
                            once, unless `burst_s` is set.
                          minimum: 0.0
                          nullable: true
                          type: integer
                        requests_per_s:
                          description: Requests per second, without a unit.
                          minimum: 0.0
                          nullable: true
                          type: integer
                      type: object
                    compress:
                      description: Replaces the site's `compress`.
                      nullable: true
                      properties:
                        codings:
                          description: >-
                            Any of `br`, `zstd` and `gzip`. A client gets the first of those that it
                            prefers most.
                          items:
                            enum:
                            - br
                            - zstd
                            - gzip
                            type: string
                          maxItems: 3
                          nullable: true
                          type: array
                        maxBytes:
                          description: See `max_bytes`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        max_bytes:
                          description: "Largest body that is compressed, up to 32 MiB. Default: 8388608."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        minBytes:
                          description: See `min_bytes`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        min_bytes:
                          description: "Smallest body that is compressed. Default: 1024."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        types:
                          description: "Media types to compress, without parameters. Default: [\"text/html\",\"text/css\",\"text/javascript\",\"text/plain\",\"text/xml\",\"application/javascript\",\"application/json\",\"application/xml\",\"application/atom+xml\",\"application/rss+xml\",\"application/wasm\",\"image/svg+xml\"]."
                          items:
                            maxLength: 128
                            minLength: 3
                            type: string
                          maxItems: 64
                          nullable: true
                          type: array
                      type: object
                    connectTimeoutMs:
                      description: See `connect_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    connect_timeout_ms:
                      description: Replaces the site's `connect_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    cookies:
                      description: >-
                        Replaces the site's `cookies`, but keeps its `bypass`, `drop`, `strip` and
                        `keep`.
                      nullable: true
                      properties:
                        bypass:
                          description: >-
                            Further cookies whose requests bypass the cache; `[]` for none, not even the
                            site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                        drop:
                          description: Further cookies to remove from all requests; `[]` for none, not even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                        harmless:
                          description: Cookies that are sent, but neither identify a user nor change the response.
                          items:
                            type: string
                          nullable: true
                          type: array
                        keep:
                          description: >-
                            The only cookies that stay in requests that use the cache, instead of the
                            site's; `[]` removes all.
                          items:
                            type: string
                          nullable: true
                          type: array
                        strip:
                          description: >-
                            Further cookies to remove from requests that use the cache; `[]` for none, not
                            even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                      type: object
                    deny:
                      description: >-
                        Refuse these paths with 403 (`true`), or exempt them from later deny rules
                        (`false`).
                      nullable: true
                      type: boolean
                    errorPages:
                      additionalProperties:
                        type: string
                      description: See `error_pages`.
                      nullable: true
                      type: object
                    error_pages:
                      additionalProperties:
                        type: string
                      description: Replaces the site's `error_pages`.
                      nullable: true
                      type: object
                    extensions:
                      description: >-
                        Applies to paths with one of these extensions, such as `css`, in any letter
                        case. With `prefix`, both must match.
                      items:
                        type: string
                      nullable: true
                      type: array
                    files:
                      description: Replaces the site's `files`.
                      nullable: true
                      properties:
                        defaultS:
                          description: See `default_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        default_s:
                          description: >-
                            Lifetime of a style, script, font, image or film if the origin states none.
                            Downloads get `ttl.default_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        extensions:
                          description: The extensions of files, such as `css`, in any folder and letter case.
                          items:
                            type: string
                          nullable: true
                          type: array
                        noCacheS:
                          description: See `no_cache_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        no_cache_s:
                          description: >-
                            Lifetime of a style, script or font that has `Last-Modified`, and `no-cache` or
                            `max-age=0`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        paths:
                          description: Further paths of files; `*` matches any text.
                          items:
                            type: string
                          nullable: true
                          type: array
                      type: object
                    firstByteTimeoutMs:
                      description: See `first_byte_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    first_byte_timeout_ms:
                      description: Replaces the site's `first_byte_timeout_ms`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    follow:
                      description: Replaces the site's `follow`.
                      items:
                        type: string
                      nullable: true
                      type: array
                    glob:
                      description: Applies to paths that match this pattern, in which `*` matches any text.
                      nullable: true
                      type: string
                    hostHeader:
                      allOf:
                      - enum:
                        - origin
                        - client
                      description: See `host_header`.
                      nullable: true
                      type: string
                    host_header:
                      allOf:
                      - enum:
                        - origin
                        - client
                      description: Replaces the site's `host_header` and `origin_host`.
                      nullable: true
                      type: string
                    http2:
                      description: Replaces the site's `http2`.
                      nullable: true
                      type: boolean
                    key:
                      description: Replaces the site's `key`, but keeps its `headers`, `cookies` and `scheme`.
                      nullable: true
                      properties:
                        cookies:
                          description: Further cookies in the cache key; `[]` for none, not even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                        headers:
                          description: Further request headers in the cache key; `[]` for none, not even the site's.
                          items:
                            type: string
                          nullable: true
                          type: array
                        ignore:
                          description: Query parameters to leave out; `*` matches any text.
                          items:
                            type: string
                          nullable: true
                          type: array
                        query:
                          description: "Query parameters in the cache key: `\"all\"`, `\"none\"`, or a list of names."
                          nullable: true
                          pattern: ^(all|none)$
                          x-kubernetes-preserve-unknown-fields: true
                        scheme:
                          description: Cache `http` and `https` separately; by default as the site does.
                          nullable: true
                          type: boolean
                        sort:
                          description: Ignore the order of query parameters.
                          nullable: true
                          type: boolean
                        strip:
                          description: >-
                            Never send the parameters outside the cache key with a request that uses the
                            cache.
                          nullable: true
                          type: boolean
                      type: object
                    maxObjectBytes:
                      description: See `max_object_bytes`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    maxUploadBytes:
                      description: See `max_upload_bytes`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    max_object_bytes:
                      description: Replaces the site's `max_object_bytes`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    max_upload_bytes:
                      description: Replaces the site's `max_upload_bytes`.
                      minimum: 0.0
                      nullable: true
                      x-kubernetes-int-or-string: true
                    message:
                      description: The reason that clients get with the 403 of `deny`.
                      nullable: true
                      type: string
                    methods:
                      description: Replaces the site's `methods`.
                      items:
                        type: string
                      nullable: true
                      type: array
                    moreOrigins:
                      description: See `more_origins`.
                      items:
                        type: string
                      nullable: true
                      type: array
                    more_origins:
                      description: Replaces the site's `more_origins`.
                      items:
                        type: string
                      nullable: true
                      type: array
                    origin:
                      description: >-
                        Another origin, which gets none of the site's credentials and
                        `request_headers.set`.
                      nullable: true
                      type: string
                    originHost:
                      description: See `origin_host`.
                      nullable: true
                      type: string
                    originPath:
                      description: See `origin_path`.
                      nullable: true
                      type: string
                    origin_host:
                      description: Replaces the site's `origin_host` and `host_header`.
                      nullable: true
                      type: string
                    origin_path:
                      description: Replaces the site's `origin_path`.
                      nullable: true
                      type: string
                    pages:
                      description: Replaces the site's `pages`.
                      nullable: true
                      properties:
                        fallback:
                          description: The page for all unknown paths except those of `files`, such as `/index.html`.
                          nullable: true
                          type: string
                        index:
                          description: >-
                            The file that stands for a folder in a bucket, such as `index.html`; `""` for
                            none.
                          nullable: true
                          type: string
                      type: object
                    parts:
                      allOf:
                      - enum:
                        - "off"
                        - ranges
                        - all
                      description: Replaces the site's `parts`.
                      nullable: true
                      type: string
                    prefix:
                      description: Applies to paths with this prefix.
                      nullable: true
                      type: string
                    requestHeaders:
                      description: See `request_headers`.
                      nullable: true
                      properties:
                        remove:
                          description: See `request_headers`.
                          items:
                            type: string
                          nullable: true
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          description: See `request_headers`.
                          nullable: true
                          type: object
                      type: object
                    request_headers:
                      description: Applied after the site's `request_headers`.
                      nullable: true
                      properties:
                        remove:
                          description: Headers to remove.
                          items:
                            type: string
                          nullable: true
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          description: Headers to set, replacing existing ones.
                          nullable: true
                          type: object
                      type: object
                    responseHeaders:
                      description: See `response_headers`.
                      nullable: true
                      properties:
                        remove:
                          description: See `response_headers`.
                          items:
                            type: string
                          nullable: true
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          description: See `response_headers`.
                          nullable: true
                          type: object
                      type: object
                    response_headers:
                      description: Applied after the site's `response_headers`.
                      nullable: true
                      properties:
                        remove:
                          description: Headers to remove.
                          items:
                            type: string
                          nullable: true
                          type: array
                        set:
                          additionalProperties:
                            type: string
                          description: Headers to set, replacing existing ones.
                          nullable: true
                          type: object
                      type: object
                    rewriteRedirects:
                      description: See `rewrite_redirects`.
                      nullable: true
                      type: boolean
                    rewrite_redirects:
                      description: Replaces the site's `rewrite_redirects`.
                      nullable: true
                      type: boolean
                    serveWhenCutOff:
                      description: See `serve_when_cut_off`.
                      nullable: true
                      type: boolean
                    serve_when_cut_off:
                      description: Replaces the site's `serve_when_cut_off`.
                      nullable: true
                      type: boolean
                    setCookie:
                      allOf:
                      - enum:
                        - pass
                        - strip
                        - store
                      description: See `set_cookie`.
                      nullable: true
                      type: string
                    set_cookie:
                      allOf:
                      - enum:
                        - pass
                        - strip
                        - store
                      description: Replaces the site's `set_cookie`.
                      nullable: true
                      type: string
                    stripPrefix:
                      description: See `strip_prefix`.
                      nullable: true
                      type: boolean
                    strip_prefix:
                      description: Remove `prefix`, except its final `/`, from the path that the origin gets.
                      nullable: true
                      type: boolean
                    targeted:
                      description: Replaces the site's `targeted`.
                      items:
                        type: string
                      nullable: true
                      type: array
                    ttl:
                      description: Replaces the site's `ttl`.
                      nullable: true
                      properties:
                        defaultS:
                          description: See `default_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        default_s:
                          description: Lifetime if the origin states none.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        forcedS:
                          description: See `forced_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        forced_s:
                          description: Lifetime of successes and redirects, whatever the origin states.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        maxS:
                          description: See `max_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        max_s:
                          description: Longest lifetime that the origin can state, except with `immutable`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        minS:
                          description: See `min_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        min_s:
                          description: >-
                            Shortest lifetime of responses to requests without credentials, 404 and 410
                            included.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        negativeS:
                          additionalProperties:
                            minimum: 0.0
                            x-kubernetes-int-or-string: true
                          description: See `negative_s`.
                          nullable: true
                          type: object
                        negative_s:
                          additionalProperties:
                            minimum: 0.0
                            x-kubernetes-int-or-string: true
                          description: Lifetimes by status, such as `404` or `5xx`, if the origin states none.
                          nullable: true
                          type: object
                        staleAfterMs:
                          description: See `stale_after_ms`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        staleDespiteSMaxage:
                          description: See `stale_despite_s_maxage`.
                          nullable: true
                          type: boolean
                        staleIfErrorS:
                          description: See `stale_if_error_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        staleWhileRevalidateS:
                          description: See `stale_while_revalidate_s`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        stale_after_ms:
                          description: >-
                            How long a request waits for the origin before it gets the copy that
                            `stale-if-error` allows.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        stale_despite_s_maxage:
                          description: Whether responses with `s-maxage` may be served stale, which RFC 9111 forbids.
                          nullable: true
                          type: boolean
                        stale_if_error_s:
                          description: "`stale-if-error` if the origin does not send it."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        stale_while_revalidate_s:
                          description: "`stale-while-revalidate` if the origin does not send it."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                      type: object
                    unclearAge:
                      allOf:
                      - enum:
                        - ignore
                        - stale
                      description: See `unclear_age`.
                      nullable: true
                      type: string
                    unclear_age:
                      allOf:
                      - enum:
                        - ignore
                        - stale
                      description: Replaces the site's `unclear_age`.
                      nullable: true
                      type: string
                    upgrade:
                      description: Replaces the site's `upgrade`.
                      nullable: true
                      properties:
                        idleMs:
                          description: See `idle_ms`.
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        idle_ms:
                          description: "Longest time without a byte in either direction, in milliseconds. Default: 300000."
                          minimum: 0.0
                          nullable: true
                          x-kubernetes-int-or-string: true
                        max:
                          description: "Most concurrent upgraded connections of this site on each node. Default: 256."
                          minimum: 0.0
                          nullable: true
                          type: integer
                        protocols:
                          description: Names as in `Upgrade`, such as `websocket`.
                          items:
                            type: string
                          nullable: true
                          type: array
                      type: object
                  type: object
                maxItems: 64
                nullable: true
                type: array
              preset:
                description: >-
                  The kind of upstream, such as `app`, `registry` or `pypi`. Its settings fill in
                  unset keys.
                maxLength: 64
                minLength: 1
                nullable: true
                type: string
              publish:
                description: >-
                  Whether the pools' Ingresses and routes list the site's hosts. By default they
                  list all except short names of Services, such as `cdn`, which need `true`. They
                  never list names under `.svc`.
                nullable: true
                type: boolean
              purge:
                description: >-
                  Who may use the methods `PURGE` and `BAN`, and who receives tags; nobody by
                  default.
                nullable: true
                properties:
                  from:
                    description: Clients from these address ranges.
                    items:
                      type: string
                    nullable: true
                    type: array
                  passTagsTo:
                    description: See `pass_tags_to`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  pass_tags_to:
                    description: Address ranges of child caches, which receive the headers with tags.
                    items:
                      type: string
                    nullable: true
                    type: array
                  token:
                    description: Allows clients with a control token that may purge the URL.
                    nullable: true
                    type: boolean
                type: object
              purgeWebhook:
                description: See `purge_webhook`.
                nullable: true
                properties:
                  secret:
                    description: See `purge_webhook`.
                    nullable: true
                    type: string
                  url:
                    description: See `purge_webhook`.
                    nullable: true
                    type: string
                type: object
              purge_webhook:
                description: A URL that is called after each successful purge; none by default.
                nullable: true
                properties:
                  secret:
                    description: A file in `node.secrets_dir`, whose content is sent as a bearer token.
                    nullable: true
                    type: string
                  url:
                    description: The `http://` or `https://` URL that gets a `POST` with the purge as JSON.
                    nullable: true
                    type: string
                type: object
              recordNames:
                description: See `record_names`.
                nullable: true
                type: boolean
              record_names:
                description: >-
                  Keep the names of requested images, models and URLs in the nodes' memory, for
                  `shoal ls`.
                nullable: true
                type: boolean
              regions:
                description: The child clusters that must confirm each purge, by the names of their tokens.
                items:
                  maxLength: 128
                  minLength: 1
                  type: string
                maxItems: 32
                nullable: true
                type: array
              registries:
                description: "Registries that clients may select: host names, patterns, or `NAME=URL`."
                items:
                  maxLength: 512
                  minLength: 1
                  type: string
                maxItems: 64
                nullable: true
                type: array
              requestHeaders:
                description: See `request_headers`.
                nullable: true
                properties:
                  remove:
                    description: See `request_headers`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  set:
                    additionalProperties:
                      type: string
                    description: See `request_headers`.
                    nullable: true
                    type: object
                type: object
              request_headers:
                description: >-
                  Headers to `set` and `remove` in requests to the origin, except framing,
                  hop-by-hop, `Range` and conditional headers.
                nullable: true
                properties:
                  remove:
                    description: Headers to remove.
                    items:
                      type: string
                    nullable: true
                    type: array
                  set:
                    additionalProperties:
                      type: string
                    description: Headers to set, replacing existing ones.
                    nullable: true
                    type: object
                type: object
              responseHeaders:
                description: See `response_headers`.
                nullable: true
                properties:
                  remove:
                    description: See `response_headers`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  set:
                    additionalProperties:
                      type: string
                    description: See `response_headers`.
                    nullable: true
                    type: object
                type: object
              response_headers:
                description: >-
                  Headers to `set` and `remove` in responses to clients, with the same exceptions
                  as in requests. Errors get no lifetime from them.
                nullable: true
                properties:
                  remove:
                    description: Headers to remove.
                    items:
                      type: string
                    nullable: true
                    type: array
                  set:
                    additionalProperties:
                      type: string
                    description: Headers to set, replacing existing ones.
                    nullable: true
                    type: object
                type: object
              rewriteRedirects:
                description: See `rewrite_redirects`.
                nullable: true
                type: boolean
              rewrite_redirects:
                description: "Rewrite redirects to the origin so that they point to the cache. Default: true."
                nullable: true
                type: boolean
              rights:
                description: What identifies clients and how their permissions are remembered.
                nullable: true
                properties:
                  credentialHeaders:
                    description: See `credential_headers`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  credentialParameters:
                    description: See `credential_parameters`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  credential_headers:
                    description: Usually harmless request headers by which this origin identifies clients.
                    items:
                      type: string
                    nullable: true
                    type: array
                  credential_parameters:
                    description: Query parameters that are signatures or tokens, besides the known ones.
                    items:
                      type: string
                    nullable: true
                    type: array
                  harmlessHeaders:
                    description: See `harmless_headers`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  harmlessParameters:
                    description: See `harmless_parameters`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  harmless_headers:
                    description: Request headers that do not identify the client, besides the known ones.
                    items:
                      type: string
                    nullable: true
                    type: array
                  harmless_parameters:
                    description: Query parameters that select neither a client nor content.
                    items:
                      type: string
                    nullable: true
                    type: array
                  rememberS:
                    description: See `remember_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  remember_s:
                    description: "How long a permission is remembered, in seconds. Default: 300."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  unreachable:
                    allOf:
                    - enum:
                      - refuse
                      - public
                      - allow
                    description: "What stays available while the origin fails: nothing (`refuse`), what it has shown to anonymous clients (`public`), or also what the client could read before (`allow`). Default: \"refuse\"."
                    nullable: true
                    type: string
                type: object
              serveWhenCutOff:
                description: See `serve_when_cut_off`.
                nullable: true
                type: boolean
              serve_when_cut_off:
                description: >-
                  Serve fresh responses without revalidation even on a node that is cut off, and
                  may have missed a purge.
                nullable: true
                type: boolean
              setCookie:
                description: See `set_cookie`.
                enum:
                - pass
                - strip
                - store
                type: string
              set_cookie:
                description: "Responses with `Set-Cookie` are not shared (`pass`), shared without the cookies (`strip`), or shared with them (`store`). Default: \"pass\"."
                enum:
                - pass
                - strip
                - store
                type: string
              signedUrls:
                description: See `signed_urls`.
                nullable: true
                properties:
                  keys:
                    description: See `signed_urls`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  unsignedPrefixes:
                    description: See `signed_urls`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  unsigned_prefixes:
                    description: See `signed_urls`.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              signed_urls:
                description: Serve only requests with a valid signature; others get 403.
                nullable: true
                properties:
                  keys:
                    description: >-
                      Up to 8 files in `node.secrets_dir`, each with a key in base64url. A
                      signature's `KeyName` selects the file.
                    items:
                      type: string
                    nullable: true
                    type: array
                  unsignedPrefixes:
                    description: See `unsigned_prefixes`.
                    items:
                      type: string
                    nullable: true
                    type: array
                  unsigned_prefixes:
                    description: Path prefixes that are served without a signature.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
              tags:
                description: "Response headers that carry tags for purges. Default: [\"surrogate-key\",\"cache-tag\"]."
                items:
                  maxLength: 64
                  minLength: 1
                  type: string
                maxItems: 8
                nullable: true
                type: array
              targeted:
                description: "Headers that replace `Cache-Control` and `Expires`. The first valid one applies. Default: [\"shoal-cache-control\",\"cdn-cache-control\",\"surrogate-control\"]."
                items:
                  maxLength: 64
                  minLength: 1
                  type: string
                maxItems: 8
                nullable: true
                type: array
              ttl:
                description: How long responses are fresh, and may be served stale.
                nullable: true
                properties:
                  defaultS:
                    description: See `default_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  default_s:
                    description: Lifetime if the origin states none.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  forcedS:
                    description: See `forced_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  forced_s:
                    description: Lifetime of successes and redirects, whatever the origin states.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  maxS:
                    description: See `max_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  max_s:
                    description: Longest lifetime that the origin can state, except with `immutable`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  minS:
                    description: See `min_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  min_s:
                    description: >-
                      Shortest lifetime of responses to requests without credentials, 404 and 410
                      included.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  negativeS:
                    additionalProperties:
                      minimum: 0.0
                      x-kubernetes-int-or-string: true
                    description: See `negative_s`.
                    nullable: true
                    type: object
                  negative_s:
                    additionalProperties:
                      minimum: 0.0
                      x-kubernetes-int-or-string: true
                    description: Lifetimes by status, such as `404` or `5xx`, if the origin states none.
                    nullable: true
                    type: object
                  staleAfterMs:
                    description: See `stale_after_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  staleDespiteSMaxage:
                    description: See `stale_despite_s_maxage`.
                    nullable: true
                    type: boolean
                  staleIfErrorS:
                    description: See `stale_if_error_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  staleWhileRevalidateS:
                    description: See `stale_while_revalidate_s`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  stale_after_ms:
                    description: >-
                      How long a request waits for the origin before it gets the copy that
                      `stale-if-error` allows.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  stale_despite_s_maxage:
                    description: Whether responses with `s-maxage` may be served stale, which RFC 9111 forbids.
                    nullable: true
                    type: boolean
                  stale_if_error_s:
                    description: "`stale-if-error` if the origin does not send it."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  stale_while_revalidate_s:
                    description: "`stale-while-revalidate` if the origin does not send it."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                type: object
              unclearAge:
                description: See `unclear_age`.
                enum:
                - ignore
                - stale
                type: string
              unclear_age:
                description: "For an `Age` that is not a single number: use the first value of a list and ignore invalid ones (`ignore`), or treat the response as `stale`. Default: \"ignore\"."
                enum:
                - ignore
                - stale
                type: string
              upgrade:
                description: Protocols that connections may switch to, such as WebSocket.
                nullable: true
                properties:
                  idleMs:
                    description: See `idle_ms`.
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  idle_ms:
                    description: "Longest time without a byte in either direction, in milliseconds. Default: 300000."
                    minimum: 0.0
                    nullable: true
                    x-kubernetes-int-or-string: true
                  max:
                    description: "Most concurrent upgraded connections of this site on each node. Default: 256."
                    minimum: 0.0
                    nullable: true
                    type: integer
                  protocols:
                    description: Names as in `Upgrade`, such as `websocket`.
                    items:
                      type: string
                    nullable: true
                    type: array
                type: object
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: clusterRef cannot change; make a new CacheSite for the other cluster
              rule: self.clusterRef == oldSelf.clusterRef
            - message: hosts and origin are required, unless a preset fills them in
              rule: has(self.preset) || has(self.hosts) && has(self.origin)
          status:
            default:
              observedGeneration: -1
            description: Which nodes serve the site.
            nullable: true
            properties:
              appliedOn:
                default: 0
                description: Nodes that serve this revision.
                format: int32
                type: integer
              conditions:
                description: Ready, OriginResolves, Published, Healthy, Deployed.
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
              observedGeneration:
                description: The generation of the spec to which this status applies.
                format: int64
                nullable: true
                type: integer
              purgedRollout:
                description: "The last rollout after which the site was purged: the Deployment's UID, `/`, and its revision."
                nullable: true
                type: string
              revision:
                description: The site's revision in the cluster.
                format: int64
                nullable: true
                type: integer
              waitingFor:
                description: Nodes that do not serve it yet.
                items:
                  type: string
                type: array
            type: object
        required:
        - spec
        title: CacheSite
        type: object
        x-kubernetes-validations:
        - message: a site's name has at most 63 characters; choose a shorter one
          rule: self.metadata.name.size() <= 63
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
