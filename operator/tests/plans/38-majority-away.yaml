# Two of three machines are dead for longer than replace_after_s, and their volumes are still bound: they
# may come back, and only people know whether they do.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  tier_away_since_s: 600
  members:
    - {name: a, id: id-a, address: "a:7400",
       pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
    - {name: b, id: id-b, address: "b:7400",
       pod: {running: true, terminating: true, created_s: 100, current: true}}
    - {name: c, id: id-c, address: "c:7400",
       pod: {running: true, terminating: true, created_s: 100, current: true}}
plan:
  steps:
  - op: MarkLeaving
    member: b
    why: it does not run
    blocked:
      by: TierUnknown
      detail: "2 of 3 super-nodes do not run (b, c): bring them back, and they resume; only if that is impossible, set spec.paused, delete the survivors' pods, run `shoal recover` on the volume of one of them, and unset spec.paused"
