# The first is stopping: nobody takes its place, and the next one waits until it is back.
pool: {size: 3, max_surge: 1}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, terminating: true, unready_since_s: 990, current: false, volume: true}
    - {name: n2, pod: true, running: true, ready_since_s: 900, current: false, volume: true}
    - {name: n3, pod: true, running: true, ready_since_s: 900, current: false, volume: true}
plan:
  steps:
  - op: DeletePod
    member: n2
    why: its pod is outdated; it keeps its volume
    blocked:
      by: Available
      detail: 1 other nodes are available, 2 are required
