//! The known log formats, as data for the readers in `pattern`, `json` and `columns` (PURE).

/// The name of HAProxy's format. It has a host only for HTTP/2, so one URL would count as two.
pub(super) const HAPROXY: &str = "HAProxy";

/// Formats with fields in a fixed order, in the notation of `pattern`. If several fit a file equally
/// well, the first is used.
pub(super) const PATTERNS: [(&str, &str); 9] = [
    ("Envoy", r#"$_[$time] "$request" $status $_ $n $bytes $n $_ "$client" "$_" "$_" "$host""#),
    (
        "Envoy (Istio)",
        r#"$_[$time] "$request" $status $_ "$_" $n $bytes $n $_ "$client" "$_" "$_" "$host""#,
    ),
    (
        "Envoy (Istio)",
        r#"$_[$time] "$request" $status $_ "$_" "$_" $n $bytes $n $_ "$client" "$_" "$_" "$host""#,
    ),
    ("S3", r#"$_ $host [$time] $client $_ $_ $_ $_ "$request" $status $_ $bytes $size "#),
    ("ALB", r#"$_ $time $_ $client $_ $_ $_ $_ $status $_ $n $bytes "$request""#),
    ("Classic Load Balancer", r#"$time $_ $client $_ $_ $_ $_ $status $_ $n $bytes "$request""#),
    (HAPROXY, r#"$client [$time] $_ $_ $n/$n/$n/$n/$n $status $bytes $_"$request""#),
    // Without its `#Fields` line.
    (
        "CloudFront",
        "$date\t$time\t$_\t$bytes\t$client\t$method\t$_\t$url\t$status\t$_\t$_\t$query\t$_\t$_\t$_\t$host\t",
    ),
    // Also the combined format, and the text formats of Traefik, ingress-nginx and Fastly.
    ("Common Log Format", r#"$prefix [$time] "$request" $status $bytes "#),
];

/// The names of fields in JSON and in headings, as `FIELD=NAME,NAME`. If a line has several names of
/// one field, the first in this table is used. The last row has names that belong to no one format.
pub(super) const NAMES: [(&str, &str); 7] = [
    (
        "CloudFront",
        "method=cs-method host=x-host-header,cs(Host),cs-host url=cs-uri-stem query=cs-uri-query \
         status=sc-status bytes=sc-bytes range=sc-range-start client=c-ip time=timestamp(ms)",
    ),
    (
        "Cloudflare",
        "time=EdgeStartTimestamp,EdgeEndTimestamp method=ClientRequestMethod \
         host=ClientRequestHost url=ClientRequestURI,ClientRequestPath status=EdgeResponseStatus \
         bytes=EdgeResponseBodyBytes,EdgeResponseBytes client=ClientIP \
         range=ResponseHeaders.content-range,RequestHeaders.range \
         cache-control=ResponseHeaders.cache-control",
    ),
    (
        "Caddy",
        "method=request.method host=request.host url=request.uri \
         client=request.client_ip,request.remote_ip,request.remote_addr \
         range=resp_headers.Content-Range cache-control=resp_headers.Cache-Control",
    ),
    (
        "Traefik",
        "time=StartUTC,StartLocal method=RequestMethod host=RequestHost url=RequestPath \
         status=DownstreamStatus bytes=DownstreamContentSize client=ClientHost \
         range=downstream_Content-Range,request_Range cache-control=downstream_Cache-Control",
    ),
    ("Fastly", "time=time_start bytes=response_body_size,resp_body_size"),
    (
        "Envoy",
        "time=start_time host=authority,:authority url=x-envoy-origin-path \
         status=response_code client=downstream_remote_address",
    ),
    (
        "",
        "time=time_ms,time,timestamp,ts,time_iso8601,msec,time_local,@timestamp,datetime,seconds,\
         time_s,timestamp_ms,time_us,time_ns date=date method=method,request_method \
         host=host,http_host,server_name,vhost url=target,request_uri,uri,url,path request=request \
         query=query,args,query_string status=status,response_status,status_code \
         bytes=bytes,body_bytes_sent,size,bytes_sent size=object_size \
         range=content_range,sent_http_content_range,range,http_range \
         cache-control=cache_control,sent_http_cache_control client=client,client_ip,remote_addr",
    ),
];
