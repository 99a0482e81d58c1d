#!/usr/bin/env python3
"""Writes the dashboards beside this file from the panels below; with --check it writes nothing and
fails when a file differs. Every query is by namespace and cluster, every name is in
docs/metrics.md."""

import json
import pathlib
import sys

# Bytecode beside the sources would only be in the way.
sys.dont_write_bytecode = True

from panels import (BY, CONTENT, POD, SITES, bars, dashboard, events, graph, narrowed, of_members,
                    offload, offloaded_requests, quantile, rate, request_offload, saved, stat, table,
                    top)

HERE = pathlib.Path(__file__).parent
# Narrower than all series of a metric.
PURE, DOWN, RECEIVED = 'mode="pure"', 'state="down"', 'direction="in"'

SUPER_ROLE = 'role="super"'
SERVER_ERROR = 'class="5xx"'
CURVE_PERCENTS = (10, 25, 35, 50, 66, 80, 100, 125, 150, 200, 300)
FIRING = "ALERTS" + narrowed(BY, 'alertname=~"Shoal.+", alertstate="firing", severity!="info"')

# Hits are green and blue, what reached the origin is yellow and orange, and only errors are red.
SOURCE_COLOURS = {"memory": "green", "disk": "dark-green", "peer": "blue", "origin": "yellow",
                  "pass": "orange", "edge": "purple"}
STATUS_COLOURS = {"2xx": "green", "3xx": "blue", "4xx": "yellow", "5xx": "red", "1xx": "purple",
                  "no response": "orange"}
# Widths and heights. The overview's first three rows must fit on one screen.
HEADLINE, TREND, SIGNAL = (4, 5), (12, 5), (4, 3)
HALF, QUARTER = (12, 7), (6, 7)


def estimated_misses(percents, period):
    """For each size of the stores, the rate of bytes that the selected nodes would miss."""
    def query(percent):
        where = narrowed(POD, f'size_percent="{percent}"')
        return f"sum(rate(shoal_store_estimated_miss_bytes_total{where}[{period}]))"
    return [(query(percent), f"{percent} %") for percent in percents]


def origin_errors(by, where):
    """The rate of requests to origins that got no response, or a status of 500 or more."""
    responses = narrowed(where, SERVER_ERROR)
    return (f"sum by ({by}) (rate(shoal_site_origin_failures_total{where}[$__rate_interval]) "
            f"or rate(shoal_site_origin_responses_total{responses}[$__rate_interval]))")


OVERVIEW = ("shoal-overview", "Shoal: overview", "", [
    ("Are clients served?", [
        stat("Requests", "reqps", rate("shoal_edge_requests_total"),
             "Client requests.", low="text", size=HEADLINE),
        stat("Error rate", "percentunit",
             f"{rate('shoal_edge_server_errors_total')} "
             f"/ ({rate('shoal_edge_requests_total')} > 0)",
             "Share of the requests that got a status of 500 or more, from Shoal or an origin.",
             [(0.001, "orange"), (0.01, "red")], link="sites", size=HEADLINE),
        stat("First byte, p99", "s", quantile(0.99, "shoal_edge_first_byte_seconds"),
             "One request in a hundred waits longer. ShoalSlowFirstByte fires above a second.",
             [(0.5, "orange"), (1, "red")], link="nodes", size=HEADLINE),
        graph("Responses", "reqps", [
            (f"{rate('shoal_edge_requests_total')} - {rate('shoal_edge_server_errors_total')}",
             "served"),
            (rate("shoal_edge_server_errors_total"), "5xx")],
            "Served: any status below 500.", stacked=True,
            colours={"served": "green", "5xx": "red"}, size=TREND),
    ]),
    ("What is saved?", [
        stat("Offload, bytes", "percentunit", offload(),
             "Share of the delivered bytes that did not come from origins. It rises when an origin "
             "fails, because errors deliver nothing.",
             [(0.5, "orange"), (0.8, "green")], low="red", link="sites", size=HEADLINE),
        stat("Offload, requests", "percentunit", request_offload(),
             "Share of the requests served without the origin. Revalidations, refusals, 5xx "
             "and Shoal's own redirects lower it.",
             [(0.5, "orange"), (0.8, "green")], low="red", link="sites", size=HEADLINE),
        stat("Origin traffic saved", "bytes",
             f"sum(increase(shoal_edge_response_bytes_total{narrowed(BY, CONTENT)}[$__range])) "
             f"- sum(increase(shoal_origin_bytes_total{BY}[$__range]))",
             "Bytes that origins did not have to send, in the time that the dashboard shows. Below "
             "zero: more was fetched than delivered, as by prefetches.", low="text", size=HEADLINE),
        graph("To clients and from origins", "binBps", [
            (rate("shoal_edge_response_bytes_total"), "to clients"),
            (rate("shoal_origin_bytes_total"), "from origins")],
            "The space between the two lines is what Shoal saves.",
            colours={"to clients": "green", "from origins": "yellow"}, size=TREND),
    ]),
    ("What is wrong?", [
        table("Firing alerts", f"count by (namespace, cluster, alertname) ({FIRING})",
              {"alertname": None, "namespace": 110, "cluster": 110},
              "Warnings and critical alerts. The manual's page On call has a section for each.",
              "None reported", width=8),
        table("Sites that loop, fail or save nothing",
              f"count by (namespace, cluster, site, code, cause, remedy) (shoal_site_findings{BY})",
              {"site": 100, "code": 140, "cause": 150, "remedy": None, "namespace": 100,
               "cluster": 90},
              "The findings of `shoal status` about sites. That command and the status page also "
              "name the cookie, header or parameter behind a cause.", "None reported", width=16),
        stat("Alerts", "short", f"sum({FIRING}) or 0 * count(shoal:member_up{BY} == 1)",
             "Firing warnings and critical alerts. No data unless deploy/alerts.yaml is loaded.",
             [(1, "red")], size=SIGNAL),
        stat("Origin error rate", "percentunit",
             f"({rate('shoal_origin_failures_total')} "
             f"+ {rate('shoal_origin_server_errors_total')}) "
             f"/ ({rate('shoal_origin_requests_total')} > 0) "
             f"or 0 * {rate('shoal_origin_requests_total')}",
             "Share of the requests to origins that failed or got a status of 500 or more.",
             [(0.01, "orange"), (0.05, "red")], link="sites", size=SIGNAL),
        stat("Overloaded nodes", "short",
             f"sum({rate('shoal_overload_refusals_total', 'pod')} > bool 0)",
             "Nodes that refuse requests because they lack CPU time or memory.",
             [(1, "red")], link="nodes", size=SIGNAL),
        stat("Members lost", "short",
             "sum(max by (namespace, cluster) "
             f"(shoal_index_members{narrowed(BY, DOWN)}))",
             "Down without a graceful stop.", [(1, "orange")], size=SIGNAL),
        stat("Members not scraped", "short", f"sum(1 - shoal:member_up{BY})",
             "Members that Prometheus does not reach. All other panels lack their figures.",
             [(1, "red")], size=SIGNAL),
        stat("Leaderless clusters", "short",
             f"sum(sum by (namespace, cluster) (shoal_index_leader{BY}) == bool 0 "
             f"or min by (namespace, cluster) (shoal_mode{narrowed(BY, PURE)}))",
             "With no quorum, purges, site changes, pins and joins wait.",
             [(1, "red")], link="super-nodes", size=SIGNAL),
    ]),
    ("Where do responses come from?", [
        graph("Delivered by source", "binBps",
              [(rate("shoal_edge_response_bytes_total", "tier"), "{{tier}}")],
              "Memory and disk: this node had it. Peer: another node had it, or is fetching it. "
              "Pass: not cached. Edge: errors, redirects and 304s, made here.",
              stacked=True, colours=SOURCE_COLOURS),
        graph("Requests by source", "reqps",
              [(rate("shoal_edge_requests_total", "tier"), "{{tier}}")],
              "By the source of the response.", stacked=True, colours=SOURCE_COLOURS),
        graph("Offload over time", "percentunit",
              [(offload(), "bytes"), (request_offload(), "requests")],
              "Offload falls when clients request new objects, and stays low if the stores are "
              "too small.", top=1),
    ]),
    ("What is slow, and what fails?", [
        graph("Time to first byte", "s", [
            (quantile(q, "shoal_edge_first_byte_seconds"), name)
            for q, name in ((0.5, "p50"), (0.99, "p99"))],
            "From a request's arrival to its response headers."),
        graph("Time to first byte by source, p95", "s",
              [(quantile(0.95, "shoal_edge_first_byte_seconds", by="tier"), "{{tier}}")],
              "Origin and pass are the origin's time; memory, disk and peer are Shoal's own. An "
              "overloaded node slows all of them.", colours=SOURCE_COLOURS),
        events("Failed requests of nodes", "reqps", [
            (f"{rate('shoal_origin_failures_total')} + {rate('shoal_origin_server_errors_total')}",
             "to origins"),
            (rate("shoal_peer_failures_total"), "to peers"),
            (rate("shoal_directory_failures_total"), "to super-nodes")],
            "After most of these failures, another source answers the client.",
            colours={"to origins": "orange", "to peers": "blue", "to super-nodes": "purple"}),
    ]),
    ("Who is in the cluster?", [
        graph("Members", "short", [
            ("sum by (state) (max by (namespace, cluster, state) "
             f"(shoal_index_members{BY}))", "{{state}}")],
            "Members that the super-nodes know.", stacked=True,
            colours={"up": "green", "down": "red"}),
        graph("Versions", "short",
              [(f"count by (version) (shoal_member_info{BY})", "{{version}}")],
              "Members by version: two of them while an upgrade is under way.", stacked=True),
        events("Refused calls", "reqps", [
            (rate("shoal_refused_requests_total", "kind"), "member: {{kind}}"),
            (rate("shoal_admin_refusals_total", "reason"), "control call: {{reason}}")],
            "Requests of members and control calls that were refused."),
    ]),
])

SITE = BY[:-1] + ', site=~"$site"}'
SITES_BOARD = ("shoal-sites", "Shoal: sites", "site", [
    ("Which site fails?", [
        events("5xx to clients by site", "reqps",
               [(top(rate("shoal_site_responses_total", "site", SITE, SERVER_ERROR)), "{{site}}")],
               "From Shoal or from an origin: the ten sites with the most."),
        graph("Origin error rate by site", "percentunit", [(
            top(f"{origin_errors('site', SITE)} / "
                f"({rate('shoal_site_origin_requests_total', 'site', SITE)} > 0)"), "{{site}}")],
            "Share of the requests to a site's origins that failed or got a status of 500 or more. "
            "ShoalOriginFailing fires above 5 %.", reach=0.1),
        events("Stale responses by reason", "reqps",
               [(top(rate("shoal_site_stale_responses_total", "site, reason", SITE)),
                 "{{site}}: {{reason}}")],
               "origin-error and origin-slow mean that the cache hides an origin's trouble."),
    ]),
    ("What does each site save?", [
        graph("Byte offload by site", "percentunit", [(
            "bottomk(%d, %s)" % (SITES, saved(
                rate("shoal_site_response_bytes_total", "site", SITE, CONTENT),
                rate("shoal_site_origin_bytes_total", "site", SITE))), "{{site}}")],
            "Share of the delivered bytes that did not come from the site's origins: the ten sites "
            "that save least.", top=1),
        graph("Request offload by site", "percentunit", [(
            f"bottomk({SITES}, {offloaded_requests('site', SITE)} "
            f"/ ({rate('shoal_site_requests_total', 'site', SITE)} > 0))", "{{site}}")],
            "Share of the requests served without the origin: the ten lowest. "
            "Revalidations, refusals, 5xx and Shoal's own redirects lower it.", top=1),
        events("Top reasons for not caching", "reqps",
               [(top(rate("shoal_uncached_responses_total", "site, reason", SITE)),
                 "{{site}}: {{reason}}")],
               "The ten most frequent. `shoal get -v URL` explains a single response."),
        graph("Delivered by site", "binBps",
              [(top(rate("shoal_site_response_bytes_total", "site", SITE)), "{{site}}")],
              "Body bytes to clients: the ten largest.", stacked=True, size=QUARTER),
        graph("From origins by site", "binBps",
              [(top(rate("shoal_site_origin_bytes_total", "site", SITE)), "{{site}}")],
              "Body bytes that origins sent: the ten sites that cost most.", stacked=True,
              size=QUARTER),
        graph("Requests by site", "reqps",
              [(top(rate("shoal_site_requests_total", "site", SITE)), "{{site}}")],
              "Client requests of the ten busiest sites.", stacked=True, size=QUARTER),
        graph("Requests to origins by site", "reqps",
              [(top(rate("shoal_site_origin_requests_total", "site", SITE)), "{{site}}")],
              "The ten largest.", stacked=True, size=QUARTER),
    ]),
    ("What do the selected sites answer?", [
        graph("Requests by source", "reqps",
              [(rate("shoal_site_requests_total", "tier", SITE), "{{tier}}")],
              "Choose one site above to see where its responses come from.", stacked=True,
              colours=SOURCE_COLOURS),
        graph("Responses to clients by status", "reqps",
              [(rate("shoal_site_responses_total", "class", SITE), "{{class}}")],
              "Of the selected sites.", stacked=True, colours=STATUS_COLOURS),
        graph("Responses from origins by status", "reqps", [
            (rate("shoal_site_origin_responses_total", "class", SITE), "{{class}}"),
            (rate("shoal_site_origin_failures_total", "", SITE), "no response")],
            "No response: no connection, a time-out, or an interrupted body. Clients may get a stale "
            "response instead, or that of another origin.", stacked=True, colours=STATUS_COLOURS),
    ]),
    ("Does a limit hold requests back?", [
        events("429 from origins by site", "reqps",
               [(top(rate("shoal_site_origin_throttled_total", "site", SITE)), "{{site}}")],
               "The ten sites with the most. A budget below the origin's limit avoids them."),
        graph("Wait for a budget, p99, all sites", "s",
              [(f"{quantile(0.99, 'shoal_origin_budget_wait_seconds')} > 0", "p99")],
              "How long requests waited before they were sent to an origin or refused.",
              empty="None reported"),
        events("Refused by Shoal's limits, all sites", "reqps",
               [(rate("shoal_origin_limited_total", "limit"), "{{limit}}")],
               "Requests that were not sent to an origin. Clients get a stale copy or 503."),
    ]),
    ("Do purges reach every region?", [
        graph("Time behind", "s", [
            (f"max by (site, region) (shoal_region_behind_seconds{SITE})", "{{site}}: {{region}}"),
            (f"max by (site) (shoal_parent_behind_seconds{SITE})", "{{site}}: from its parent")],
            "Time since a region, or this cluster, last had all purges of its parent. "
            "ShoalRegionBehind fires above 30 s.", reach=30, empty="No regions"),
        graph("Unconfirmed purges", "short",
              [(f"max by (site, region) (shoal_region_pending_purges{SITE})",
                "{{site}}: {{region}}")],
              "Purges and writes that a region has yet to confirm. It catches up by itself.",
              reach=10, empty="No regions"),
        events("Failed webhooks, all sites", "reqps",
               [(rate("shoal_purge_webhook_failures_total", ""), "purges")],
               "Purges whose webhook failed in every attempt. A CDN in front may keep the old content."),
    ]),
])

NODES = ("shoal-nodes", "Shoal: nodes", "pod", [
    ("Which node is overloaded?", [
        graph("Time to first byte, p99", "s",
              [(quantile(0.99, "shoal_edge_first_byte_seconds", POD, "pod"), "{{pod}}")],
              "One request in a hundred waits longer than this for its response headers."),
        events("5xx generated by Shoal", "reqps",
               [(rate("shoal_edge_errors_total", "pod", POD), "{{pod}}")],
               "On one node, the cause is usually that node; on all of them, an origin."),
        events("Refused in overload", "reqps",
               [(rate("shoal_overload_refusals_total", "pod, cause", POD), "{{pod}}: {{cause}}")],
               "Requests that got 503 because the node lacked CPU time or memory. Add nodes, or "
               "raise that limit."),
        graph("Requests", "reqps", [(rate("shoal_edge_requests_total", "pod", POD), "{{pod}}")],
              "Client requests, by node."),
        graph("Delivered", "binBps",
              [(rate("shoal_edge_response_bytes_total", "pod", POD), "{{pod}}")],
              "Body bytes to clients, by node."),
        graph("Client connections", "short", [(f"shoal_edge_connections{POD}", "{{pod}}")],
              "Open now."),
        graph("CPU, in cores", "short",
              [(of_members(f"rate(process_cpu_seconds_total{POD}[$__rate_interval])"), "{{pod}}")],
              "Compare it with the pod's request and limit. Members count whole seconds, so small "
              "values jump.", reach=1, size=QUARTER),
        graph("Memory", "bytes", [(of_members(f"process_resident_memory_bytes{POD}"), "{{pod}}")],
              "Resident, of the whole process.", size=QUARTER),
        graph("Memory for transfers", "percentunit", [(
            f"sum by (namespace, cluster, pod) (shoal_memory_held_bytes{POD}) "
            f"/ (sum by (namespace, cluster, pod) (shoal_memory_budget_bytes{POD}) > 0)", "{{pod}}")],
              "The share of the budget for transfers that is held. Raise the memory limit if it "
              "is usually above half.", top=1, size=QUARTER),
        graph("Open files, of the limit", "percentunit",
              [(of_members(f"process_open_fds{POD} / process_max_fds{POD}"), "{{pod}}")],
              "Connections count, too. ShoalFileDescriptors fires above 80 %.", top=1, size=QUARTER),
    ]),
    ("Which node has a fault?", [
        events("Nodes that are cut off or cannot store", "short", [
            (f"shoal_mode{narrowed(POD, PURE)} unless on (namespace, cluster, instance) "
             f"shoal_member_info{narrowed(POD, SUPER_ROLE)}", "{{pod}}: no quorum"),
            (f"1 - shoal_knows_all_purges{POD}", "{{pod}}: may miss purges"),
            (f"1 - shoal_store_writable{POD}", "{{pod}}: disk refuses writes")],
            "A node that may have missed a purge revalidates with the origins. One whose disk "
            "refuses writes passes responses through."),
        events("Corrupt chunks and dropped log lines", "cps", [
            (rate("shoal_store_corrupt_chunks_total", "pod", POD), "{{pod}}: corrupt chunks"),
            (rate("shoal_edge_access_lines_lost_total", "pod", POD), "{{pod}}: log lines")],
            "Corrupt chunks are never served, and indicate a failing disk. Lines are dropped if "
            "the disk of the access log is too slow."),
        graph("Time to certificate expiry", "s", [(
            "min by (namespace, cluster, pod) "
            f"(shoal_certificate_not_after_timestamp_seconds{POD}) - time()", "{{pod}}")],
              "Of each member's first certificate to expire. The operator renews those that it "
              "issues after two thirds of their validity.", empty="No certificate reported"),
    ]),
    ("Would more disk save more?", [
        bars("Miss curve: misses by size of the stores", "binBps",
             estimated_misses(CURVE_PERCENTS, "$__range"),
             "Estimated misses with less or more disk, in the time that the dashboard shows. The "
             "present size is 100 %. Where the bars are level, more disk saves nothing."),
        graph("Evicted", "binBps",
              [(rate("shoal_store_evicted_bytes_total", "pod", POD), "{{pod}}")],
              "Bytes evicted to make room for new objects."),
        graph("Store usage, of the budget", "percentunit",
              [(f"shoal_store_bytes{POD} / shoal_store_budget_bytes{POD}", "{{pod}}")],
              "A full store is normal for a cache. It must not exceed its budget.", reach=1),
        graph("Objects, of the limit", "percentunit",
              [(f"shoal_store_objects{POD} / shoal_store_objects_max{POD}", "{{pod}}")],
              "At 100 %, a node evicts objects although its budget has room.", reach=1),
        graph("Disk usage", "percentunit",
              [(f"1 - shoal_disk_free_bytes{POD} / (shoal_disk_size_bytes{POD} > 0)", "{{pod}}")],
              "Of the file system that has the data. ShoalDiskFull fires above 95 %.", top=1),
    ]),
    ("Are pins and copies safe?", [
        events("Pins", "short",
               [(f"sum by (state) (max by (namespace, cluster, state) (shoal_pins{POD}))",
                 "{{state}}")],
               "Degraded pins lack copies, and lost pins lack objects. `shoal pins` lists them.",
               colours={"ready": "green", "building": "blue", "degraded": "orange", "lost": "red",
                        "failed": "dark-red", "purged": "purple"}, size=QUARTER),
        graph("Pin quota usage", "percentunit",
              [(f"shoal_pinned_bytes{POD} / (shoal_pin_quota_bytes{POD} > 0)", "{{pod}}")],
              "The share of store.pin_percent in use. A full node takes no more pinned objects.",
              reach=1, size=QUARTER),
        events("Objects left to drain", "short", [(f"shoal_drain_objects_left{POD}", "{{pod}}")],
               "Objects that a draining node has yet to hand over.", size=QUARTER),
        events("Repair traffic", "binBps",
               [(rate("shoal_repair_bytes_total", "pod", POD), "{{pod}}")],
               "Bytes that peers fetch from this node to replace lost copies, in addition to "
               "client traffic.", size=QUARTER),
    ]),
])

SUPER = ("shoal-super-nodes", "Shoal: super-node tier", "pod", [
    ("Can the tier commit purges?", [
        stat("Leaderless clusters", "short",
             f"sum(sum by (namespace, cluster) (shoal_index_leader{BY}) == bool 0 "
             f"or min by (namespace, cluster) (shoal_mode{narrowed(BY, PURE)}))",
             "Purges wait while a cluster has no leader.", [(1, "red")]),
        stat("Leader changes", "short",
             f"round(max(increase(shoal_index_leader_changes_total{BY}[$__range])))",
             "In the time that the dashboard shows.", [(5, "orange")]),
        stat("Slowest disk sync", "s", f"max(shoal_index_disk_delay_seconds{POD})",
             "Purges and publications wait for it. ShoalSlowLog fires above 100 ms.",
             [(0.05, "orange"), (0.1, "red")]),
        stat("Digest mismatches", "short",
             f"round(sum(increase(shoal_index_digest_mismatches_total{BY}[$__range])))",
             "Super-nodes whose index differed from the others'. Anything but zero is a fault.",
             [(1, "red")]),
        events("Leader", "short", [(f"shoal_index_leader{POD}", "{{pod}}")],
               "Each cluster has one leader; gaps are elections."),
        graph("Log sync time, p99", "s",
              [(quantile(0.99, "shoal_index_sync_seconds", POD, "pod"), "{{pod}}")],
              "One write of the log in a hundred takes longer to reach the disk. An idle log leaves "
              "gaps.", reach=0.1),
        events("Missing voters", "short", [(
            f"max by (namespace, cluster) (shoal_selection_wanted{BY}) "
            f"- max by (namespace, cluster) (shoal_selection_voters{BY})", "{{cluster}}")],
            "Of a tier that chooses its voters."),
    ]),
    ("Does every super-node keep up?", [
        graph("Log entries behind", "short", [(
            f"max by (namespace, cluster) (shoal_index_applied_position{BY}) "
            "- on (namespace, cluster) group_right () "
            f"(shoal_index_applied_position{POD} > 0)", "{{pod}}")],
            "Entries that a super-node has not applied yet. Scrapes are not simultaneous, so a few "
            "are normal.", reach=100),
        graph("Snapshots", "binBps", [
            (rate("shoal_index_snapshot_sent_bytes_total", "", POD), "sent"),
            (rate("shoal_index_snapshot_received_bytes_total", "", POD), "received")],
              "For a super-node that is new, lost its disk or fell far behind.", reach=1 << 20),
        events("Members that wait for a session", "short",
               [(f"shoal_index_sessions_waiting{POD}", "{{pod}}")],
               "By super-node. They wait for their turn when many start at once."),
        graph("Commands", "ops", [(rate("shoal_index_commands_total", "pod", POD), "{{pod}}")],
              "Publications, purges, leases, sessions: what every super-node applies.", size=HALF),
        graph("Indexed objects", "short", [(f"shoal_index_heads{POD}", "{{pod}}")],
              "Objects that the index knows.", size=HALF),
    ]),
])

SWARM = ("shoal-swarm", "Shoal: swarm", "pod", [
    ("How much travels between nodes?", [
        graph("Received from peers", "binBps",
              [(rate("shoal_peer_bytes_total", "pod", POD, RECEIVED), "{{pod}}")],
              "Chunks that were verified.", stacked=True),
        graph("Sent to peers", "binBps",
              [(rate("shoal_peer_bytes_total", "pod", POD, 'direction="out"'), "{{pod}}")],
              "A node that sends much more than the others holds the most popular objects."),
        graph("Received by zone", "binBps", [
            (rate("shoal_peer_zone_bytes_total", "zone", POD), "{{zone}} zone")],
            "Bytes from peers in the node's own zone, and from other zones. "
            "Traffic between zones is slower, and often billed.", stacked=True,
            colours={"same zone": "green", "other zone": "orange"}),
    ]),
    ("Is a node or its link too slow?", [
        events("Upload queue", "short", [(f"shoal_peer_waiting_chunks{POD}", "{{pod}}")],
               "Requests for chunks that wait at each node. A long queue means that the node "
               "holds popular objects, or that its link is saturated.", size=HALF),
        events("Failures, hedges and bad chunks, by receiver", "reqps", [
            (rate("shoal_peer_failures_total", "pod", POD), "{{pod}}: failed"),
            (rate("shoal_peer_hedges_total", "pod", POD), "{{pod}}: hedged"),
            (rate("shoal_peer_bad_chunks_total", "pod", POD), "{{pod}}: bad")],
               "A failed request is repeated at another peer. A hedge is a second request while "
               "the first is slow. Bad chunks did not match their hash, and were not used.",
               size=HALF),
    ]),
])

OPERATOR = ("shoal-operator", "Shoal: operator", None, [
    ("What is the operator doing?", [
        stat("Leaders", "short", "sum(shoal_operator_leading)",
             "The number of active operators, which "
             "should be one.", [(1, "green"), (2, "red")], low="red"),
        stat("CRDs installed", "bool_yes_no", "min(shoal_operator_definitions_present)",
             "Whether the API server has all of Shoal's CRDs.", [(1, "green")], low="red"),
        stat("Waiting steps", "short", "sum(shoal_operator_waiting_steps)",
             "Steps that wait for a gate, as last planned. That is normal during a change.",
             low="text"),
        stat("Unpinned images", "short", "sum(shoal_operator_unpinned_images)",
             "Images in use that pinImages could not pin.", [(1, "orange")]),
        events("Completed steps", "ops", [
            ("sum by (step) (rate(shoal_operator_steps_total[$__rate_interval]))", "{{step}}")],
               "Changes that the operator has made, such as created pods, added members and "
               "drained nodes."),
        events("Waiting steps by gate", "short", [
            ("sum by (kind, gate) (shoal_operator_waiting_steps)", "{{kind}}: {{gate}}")],
            "The object's status.plan says what was found at each gate."),
        graph("Writes to the API server", "wps", [
            ("sum(rate(shoal_operator_writes_total[$__rate_interval]))", "writes")],
            "A cluster that matches its spec causes no writes. ShoalOperatorRunaway fires above 5.",
            reach=5),
    ]),
    ("Is it healthy?", [
        events("Failures", "ops", [
            ("sum by (kind) (rate(shoal_operator_failures_total[$__rate_interval]))",
             "{{kind}}"),
            ("sum by (kind) (rate(shoal_operator_unreadable_objects_total[$__rate_interval]))",
             "{{kind}} unreadable")],
               "Failed reconciles, which are retried, and unreadable objects."),
        graph("Longest running reconcile", "s", [
            ("max by (kind) ((time() - shoal_operator_reconcile_started_timestamp_seconds) "
             "* (shoal_operator_reconcile_started_timestamp_seconds > bool 0))", "{{kind}}")],
            "Per kind; normally a few seconds at most.", reach=60),
        graph("Memory", "bytes", [
            ("process_resident_memory_bytes * on (instance) group_left (version) "
             "shoal_operator_info", "{{pod}} {{version}}")],
            "Resident; the chart's limit is 256 MiB.", reach=256 << 20),
    ]),
])


def main():
    differs = []
    for uid, title, by, rows in (OVERVIEW, SITES_BOARD, NODES, SUPER, SWARM, OPERATOR):
        file = HERE / f"{uid.removeprefix('shoal-')}.json"
        text = json.dumps(dashboard(uid, title, by, rows), indent=1) + "\n"
        if "--check" not in sys.argv:
            file.write_text(text)
        elif not file.exists() or file.read_text() != text:
            differs.append(file.name)
    if differs:
        sys.exit(f"not as render.py writes them: {', '.join(differs)}")


if __name__ == "__main__":
    main()
