# One lost its pod, the pod of another never ran: both get a new one on the volume that they have, and
# nobody is made in their place.
pool: {size: 3, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, volume: true}
    - {name: n2, pod: true, unready_since_s: 900, volume: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: true, volume: true}
plan:
  steps:
  - op: RestoreNode
    node: n1
    why: it has a volume and no pod
  - op: DeletePod
    member: n2
    why: its pod is outdated and not running
