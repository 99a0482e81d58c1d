# The leader leads since 4 s: no restart yet.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  leader_since_s: 996
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: {said: {}}}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: {said: {}}}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true},
       word: {said: {}}}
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
    blocked:
      by: LeaderStable
      detail: the leader has been stable for 4 s of 10 s
