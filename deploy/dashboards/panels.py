"""What the boards of render.py are put together from: queries, panels, variables."""

BY = '{namespace=~"$namespace", cluster=~"$cluster"}'
POD = '{namespace=~"$namespace", cluster=~"$cluster", pool=~"$pool", pod=~"$pod"}'
# How many sites a panel shows: those with most of it.
SITES = 10
# Excludes the bytes of Shoal's own error pages.
CONTENT = 'tier!="edge"'
# Without this mapping, a missing value has the colour of the lowest threshold, usually green.
NO_DATA = {"type": "special",
           "options": {"match": "null+nan", "result": {"text": "No data", "color": "orange"}}}
# The keys that Grafana's schema requires of every link.
LINK = {"type": "link", "icon": "dashboard", "tags": [], "tooltip": "", "asDropdown": False,
        "targetBlank": False, "keepTime": False, "includeVars": False}


def rate(metric, by="", where=BY, label=""):
    """The rate of a counter, summed; `label` narrows it further."""
    if label:
        where = where[:-1] + ", " + label + "}"
    # Pods of two clusters may have one name, and clusters of two namespaces.
    by = "namespace, cluster, pod" if by == "pod" else by
    grouped = f"sum by ({by}) " if by else "sum"
    return f"{grouped}(rate({metric}{where}[$__rate_interval]))"


def quantile(q, metric, where=BY, by=""):
    group = {"": "le", "pod": "le, namespace, cluster, pod"}.get(by, f"le, {by}")
    return (f"histogram_quantile({q}, sum by ({group}) "
            f"(rate({metric}_bucket{where}[$__rate_interval])))")


def narrowed(where, label):
    return where[:-1] + ", " + label + "}"


def saved(delivered, fetched):
    """The share of what went to clients that did not have to be fetched."""
    return f"clamp_min(1 - {fetched} / ({delivered} > 0), 0)"


def larger(first, second):
    return f"({first} > {second} or {second})"


def offload():
    return saved(rate("shoal_edge_response_bytes_total", label=CONTENT),
                 rate("shoal_origin_bytes_total"))


def offloaded_requests(by, where=BY):
    """The rate of requests that were served without the origin, grouped by `by`."""
    def series(name, label=""):
        selector = narrowed(where, label) if label else where
        return f"rate({name}{selector}[$__rate_interval])"
    failed = series("shoal_site_responses_total", 'class="5xx"')
    served = series("shoal_site_origin_responses_total", 'class!="5xx"')
    throttled = series("shoal_site_origin_throttled_total")
    missed = larger(f"sum by ({by}) ({failed} or {served} or -{throttled})",
                    f"sum by ({by}) ({series('shoal_site_origin_requests_total')})")
    requests, refusals = series("shoal_site_requests_total"), series("shoal_site_refusals_total")
    # `or` would drop series with the same labels as the refusals.
    redirects = series("shoal_site_own_redirects_total")
    redirects = f'label_replace(-{redirects}, "tier", "redirect", "", "")'
    return f"clamp_min(sum by ({by}) ({requests} or -{refusals} or {redirects}) - {missed}, 0)"


def request_offload():
    """As shoal:request_offload:ratio5m in alerts.yaml, for the selected clusters together."""
    requests = f"({rate('shoal_site_requests_total')} or {rate('shoal_edge_requests_total')})"
    offloaded = f"sum({offloaded_requests('namespace, cluster, site')})"
    without_sites = saved(requests, larger(rate("shoal_edge_server_errors_total"),
                                           rate("shoal_origin_requests_total")))
    return f"{offloaded} / ({requests} > 0) or {without_sites}"


def top(query):
    return f"topk({SITES}, {query})"


def of_members(query):
    """Leaves out other processes, such as the operator: "All" also matches a missing label."""
    return f"{query} and on (instance) shoal_mode"


def colour_series(colours):
    """Overrides that give series a colour by their name, instead of by their position."""
    return [{"matcher": {"id": "byName", "options": name},
             "properties": [{"id": "color", "value": {"mode": "fixed", "fixedColor": colour}}]}
            for name, colour in (colours or {}).items()]


def stat(title, unit, query, help_text, steps=None, low="green", link=None, size=(6, 3)):
    """`steps` are thresholds with their colours; below the first it is `low`, above the last as the
    last. `link` is the dashboard that tells more. The query is an instant one, because the last
    value of a range would outlive a dead cluster."""
    colours = [{"color": low, "value": None}] + [
        {"color": colour, "value": value} for value, colour in steps or []]
    url = f"/d/shoal-{link}?${{__url_time_range}}&${{__all_variables}}"
    links = {} if link is None else {"links": [LINK | {"title": f"More on {link}", "url": url}]}
    return {"type": "stat", "title": title, "description": help_text, "size": size,
            "queries": [(query, "")], **links,
            "fieldConfig": {"defaults": {"unit": unit, "mappings": [NO_DATA], "thresholds": {
                "mode": "absolute", "steps": colours}}, "overrides": []},
            "options": {"reduceOptions": {"calcs": ["last"]}, "colorMode": "value",
                        "graphMode": "none", "textMode": "value", "text": {"valueSize": 36}}}


def graph(title, unit, queries, help_text, stacked=False, top=None, reach=None, colours=None,
          empty=None, size=(8, 7)):
    """The axis ends at `top`, or at `reach` unless a value is larger. `empty` replaces "No data".
    A stack has no lines, because a series of zeros would draw its colour over the one below."""
    custom = {"lineWidth": 0 if stacked else 2, "fillOpacity": 70 if stacked else 0,
              "showPoints": "never", "stacking": {"mode": "normal" if stacked else "none"}}
    if reach is not None:
        custom["axisSoftMax"] = reach
    defaults = {"unit": unit, "min": 0, "max": top, "noValue": empty, "custom": custom}
    placement = "bottom" if size[1] > 5 else "right"
    return {"type": "timeseries", "title": title, "description": help_text,
            "size": size, "queries": queries,
            "fieldConfig": {"defaults": {k: v for k, v in defaults.items() if v is not None},
                            "overrides": colour_series(colours)},
            "options": {"legend": {"showLegend": True, "displayMode": "list",
                                   "placement": placement, "calcs": []},
                        "tooltip": {"mode": "multi", "sort": "desc"}}}


def events(title, unit, queries, help_text, **options):
    """A stack of what is usually zero. Only series above zero appear, so the legend names the
    culprit. Bars also show a single sample."""
    above_zero = [(f"({query}) > 0", legend) for query, legend in queries]
    panel = graph(title, unit, above_zero, help_text, stacked=True, empty="None reported", **options)
    panel["fieldConfig"]["defaults"]["custom"] |= {"drawStyle": "bars", "barWidthFactor": 1}
    if unit == "short":
        panel["fieldConfig"]["defaults"]["decimals"] = 0
    return panel


def bars(title, unit, queries, help_text):
    """One bar for each instant query."""
    return {"type": "bargauge", "title": title, "description": help_text,
            "size": (16, 7), "queries": queries,
            "fieldConfig": {"defaults": {"unit": unit, "min": 0, "color": {
                "mode": "fixed", "fixedColor": "blue"}}, "overrides": []},
            "options": {"reduceOptions": {"calcs": ["last"]}, "orientation": "vertical",
                        "displayMode": "basic", "text": {"titleSize": 14, "valueSize": 14}}}


def table(title, query, columns, help_text, empty, width):
    """One row for each series of an instant query. `columns` maps the labels to show to their widths
    in pixels, or to None for the rest of the row."""
    widths = [{"matcher": {"id": "byName", "options": label},
               "properties": [{"id": "custom.width", "value": pixels}]}
              for label, pixels in columns.items() if pixels]
    order = {label: index for index, label in enumerate(columns)}
    return {"type": "table", "title": title, "description": help_text, "size": (width, 5),
            "queries": [(query, "")],
            "fieldConfig": {"defaults": {"noValue": empty, "custom": {
                "minWidth": 60, "cellOptions": {"type": "auto"}, "wrapText": True}},
                "overrides": widths},
            "transformations": [{"id": "organize", "options": {
                "excludeByName": {"Time": True, "Value": True}, "indexByName": order}}],
            "options": {"showHeader": True, "cellHeight": "sm"}}


def variable(name, query, label):
    return {"name": name, "label": label, "type": "query", "query": query, "refresh": 2,
            "datasource": {"type": "prometheus", "uid": "${datasource}"}, "includeAll": True,
            "allValue": ".*", "multi": True, "current": {"text": "All", "value": "$__all"}}


def variables(by):
    """Whose figures are shown: of clusters, and of members or sites where `by` says so; all of them
    where it is None."""
    found = [{"name": "datasource", "label": "Prometheus", "type": "datasource",
              "query": "prometheus"}]
    if by is None:
        return found
    found += [variable("namespace", "label_values(shoal_mode, namespace)", "Namespace"),
              variable("cluster", 'label_values(shoal_mode{namespace=~"$namespace"}, cluster)',
                       "Cluster")]
    if by == "site":
        found.append(variable("site", f"label_values(shoal_site_requests_total{BY}, site)", "Site"))
    if by == "pod":
        pods = "label_values(shoal_mode" + narrowed(BY, 'pool=~"$pool"') + ", pod)"
        found += [variable("pool", f"label_values(shoal_mode{BY}, pool)", "Pool"),
                  variable("pod", pods, "Member")]
    return found


# Marks on every graph when an alert begins to fire.
ALERTS = {"name": "Alerts", "enable": True, "iconColor": "red",
          "datasource": {"type": "prometheus", "uid": "${datasource}"},
          "expr": 'ALERTS{alertname=~"Shoal.+", alertstate="firing"}', "step": "60s",
          "titleFormat": "{{alertname}}", "textFormat": "{{cluster}} {{pod}}"}


def dashboard(uid, title, by, rows):
    panels, y, number = [], 0, 0
    for row, content in rows:
        number += 1
        panels.append({"id": number, "type": "row", "title": row, "collapsed": False,
                       "gridPos": {"x": 0, "y": y, "w": 24, "h": 1}, "panels": []})
        y, x, height = y + 1, 0, 0
        for panel in content:
            width, tall = panel["size"]
            if x + width > 24 or (x and tall != height):
                x, y = 0, y + height
            number, height = number + 1, tall
            source = {"type": "prometheus", "uid": "${datasource}"}
            instant = {"instant": True, "range": False} if panel["type"] != "timeseries" else {}
            if panel["type"] == "table":
                instant["format"] = "table"
            targets = [{"refId": chr(ord("A") + i), "datasource": source, "expr": query,
                        "legendFormat": legend or "__auto", **instant}
                       for i, (query, legend) in enumerate(panel["queries"])]
            rest = {k: v for k, v in panel.items() if k not in ("size", "queries")}
            panels.append({"id": number, **rest, "datasource": source, "targets": targets,
                           "gridPos": {"x": x, "y": y, "w": width, "h": tall}})
            x += width
        y += height
    return {"uid": uid, "title": title, "tags": ["shoal"], "schemaVersion": 39, "version": 1,
            "editable": True, "graphTooltip": 1, "refresh": "30s", "timezone": "browser",
            "time": {"from": "now-1h", "to": "now"}, "templating": {"list": variables(by)},
            "annotations": {"list": [ALERTS]},
            "links": [LINK | {"type": "dashboards", "tags": ["shoal"], "title": "Shoal",
                              "keepTime": True, "includeVars": True}],
            "panels": panels}
