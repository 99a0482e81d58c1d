# A member of a version that cannot be asked: the other gates decide.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  leader_since_s: 900
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: unknown}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: unknown}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: unknown}
  tier:
    cluster_id: default.demo
    mark: 412/9f3a01bc
    joint: false
    members:
      - {name: a, id: id-a, voter: true, up: true, lag: 0, leader: true}
      - {name: b, id: id-b, voter: true, up: true, lag: 0}
      - {name: c, id: id-c, voter: true, up: true, lag: 0}
plan:
  steps:
  - op: DeletePod
    member: b
    why: its pod is outdated
