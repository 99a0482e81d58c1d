# The only super-node has lost its volume: there is nobody to recover from.
wanted: {size: 1}
observed:
  now_s: 1000
  founded: true
  members:
    - {name: a, id: id-a, address: "a:7400", volume_missing_since_s: 500}
plan:
  steps:
  - op: MarkLeaving
    member: a
    why: its volume is gone, and its identity with it
    blocked:
      by: Recovery
      detail: "no super-node has its volume any more, and the index is gone: delete the CacheCluster and re-create it: pools and CacheSites stay, and join the new cluster"
