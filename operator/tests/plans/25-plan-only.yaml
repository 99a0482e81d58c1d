# mode: Plan shows the next step.
wanted: {size: 5, plan_only: true}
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
  - op: CreateMember
    founder: false
    why: 3 super-nodes, 5 are wanted
    blocked:
      by: PlanMode
      detail: set spec.mode to Apply to carry it out
