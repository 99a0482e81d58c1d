# Somebody deleted super-nodes' objects, and their pods went before anybody looked: they run once more,
# since the tier may need them.
wanted: {size: 3}
observed:
  now_s: 1000
  founded: true
  members:
    - {name: a, deleting: true}
    - {name: b, deleting: true}
    - {name: c, id: id-c, pod: {running: true, ready_since_s: 900, created_s: 800, current: true}}
plan:
  steps:
  - op: CreatePod
    member: a
    why: it has no pod
  - op: CreatePod
    member: b
    why: it has no pod
  - op: DeleteMember
    member: a
    why: it is leaving
    blocked:
      by: TierUnknown
      detail: no super-node reports the tier's members
