# After `shoal recover` on the volume of a: the tier took b and c out, whose machines are dead.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  leader_since_s: 990
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, terminating: true, created_s: 100, current: true}}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, terminating: true, created_s: 100, current: true}}
  tier:
    cluster_id: default.demo
    mark: 1000000412/9f3a01bc
    joint: false
    removed: [id-b, id-c]
    members:
      - {name: a, id: id-a, voter: true, up: true, lag: 0, leader: true}
plan:
  steps:
  - op: MarkLeaving
    member: b
    why: the tier removed it, and its id cannot rejoin
