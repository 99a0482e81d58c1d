# Who was to found the tier is being deleted: it must not found any more when the next one does.
wanted: {size: 3}
observed:
  now_s: 1000
  members:
    - {name: a, deleting: true, pod: {running: true, created_s: 990, current: true}}
plan:
  steps:
  - op: DeletePod
    member: a
    why: it was the founder, but is leaving
