# The machine with the volume of one is away: it may come back within ten minutes.
pool: {size: 2, max_surge: 1, replace_after_s: 600}
nodes:
  now_s: 1000
  nodes:
    - {name: n1, pod: true, unready_since_s: 900, away_since_s: 900, current: true, volume: true}
    - {name: n2, pod: true, running: true, ready_since_s: 100, current: true, volume: true}
plan:
  steps:
  - op: DeleteNode
    node: n1
    why: no Kubernetes node can run it on its volume
    blocked:
      by: MachineAway
      detail: n1 gets an empty volume after spec.replaceAfterSeconds (600 s)
