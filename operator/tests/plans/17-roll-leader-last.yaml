# Only the leader is left: it hands the lead on to one that was restarted.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  leader_since_s: 900
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: false},
       word: {said: {}}}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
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
  - op: Transfer
    member: b
    id: id-b
    expect: 412/9f3a01bc
    why: the leader is restarted next
