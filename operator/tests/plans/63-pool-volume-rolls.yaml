# Another image, and a volume each: one node restarts on its own, and none is made for it.
pool: {size: 3, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, running: true, ready_since_s: 900, current: false, volume: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: false, volume: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: false, volume: true}
plan:
  steps:
  - op: DeletePod
    member: n1
    why: its pod is outdated; it keeps its volume
