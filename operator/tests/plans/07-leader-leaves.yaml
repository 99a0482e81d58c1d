# Who leaves and leads hands the lead on before it goes.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  leader_since_s: 900
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: d, id: id-d, address: "d:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}, leaving: true}
  tier:
    cluster_id: default.demo
    mark: 412/9f3a01bc
    joint: false
    members:
      - {name: a, id: id-a, voter: true, up: true, lag: 0}
      - {name: b, id: id-b, voter: true, up: true, lag: 0}
      - {name: c, id: id-c, voter: true, up: true, lag: 7}
      - {name: d, id: id-d, voter: true, up: true, lag: 0, leader: true}
plan:
  steps:
  - op: Transfer
    member: a
    id: id-a
    expect: 412/9f3a01bc
    why: the leader is leaving
