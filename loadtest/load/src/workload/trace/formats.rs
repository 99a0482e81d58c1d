//! The known log formats, as data for the readers in `pattern`, `json` and `columns` (PURE).

/// The name of HAProxy's format. It has a host only for HTTP/2, so one URL would count as two.
pub(super) const HAPROXY: &str = "HAProxy";

/// The name of the format that ends with a status and a size.
pub(super) const COMMON: &str = "Common Log Format";

/// Formats whose `path` or `url` includes the query.
pub(super) const WITH_QUERY: [&str; 2] = ["Fastly", "Envoy"];

/// A format with fields in a fixed order.
pub(super) struct PatternFormat {
    pub(super) name: &'static str,
    /// In the notation of `pattern`.
    pub(super) pattern: &'static str,
    /// What the maker calls the fields, as `FIELD=NAME,FIELD=NAME`.
    pub(super) labels: &'static str,
}

const ENVOY_LABELS: &str = "time=START_TIME,request=the request line,status=RESPONSE_CODE,\
     bytes=BYTES_SENT,host=:AUTHORITY";
const BALANCER_LABELS: &str = "time=time,request=request,status=elb_status_code,bytes=sent_bytes";

/// If several fit a file equally well, the first is used.
pub(super) const PATTERNS: [PatternFormat; 12] = [
    PatternFormat {
        name: "Envoy",
        pattern: r#"$_[$time] "$request" $status $_ $n $bytes $n $_ "$client" "$_" "$_" "$host""#,
        labels: ENVOY_LABELS,
    },
    PatternFormat {
        name: "Envoy (Istio)",
        pattern: r#"$_[$time] "$request" $status $_ "$_" $n $bytes $n $_ "$client" "$_" "$_" "$host""#,
        labels: ENVOY_LABELS,
    },
    PatternFormat {
        name: "Envoy (Istio)",
        pattern: r#"$_[$time] "$request" $status $_ "$_" "$_" $n $bytes $n $_ "$client" "$_" "$_" "$host""#,
        labels: ENVOY_LABELS,
    },
    PatternFormat {
        name: "S3",
        pattern: r#"$_ $host [$time] $client $_ $_ $_ $_ "$request" $status $_ $bytes $size "#,
        labels: "host=Bucket,time=Time,request=Request-URI,status=HTTP status,bytes=Bytes Sent",
    },
    PatternFormat {
        name: "ALB",
        pattern: r#"$_ $time $_ $client $_ $_ $_ $_ $status $_ $n $bytes "$request""#,
        labels: BALANCER_LABELS,
    },
    PatternFormat {
        name: "Classic Load Balancer",
        pattern: r#"$time $_ $client $_ $_ $_ $_ $status $_ $n $bytes "$request""#,
        labels: BALANCER_LABELS,
    },
    PatternFormat {
        name: HAPROXY,
        pattern: r#"$client [$time] $_ $_ $n/$n/$n/$n/$n $status $bytes $_"$request""#,
        labels: "time=request_date,request=http_request,status=status_code,bytes=bytes_read",
    },
    // Without its `#Fields` line.
    PatternFormat {
        name: "CloudFront",
        pattern: "$date\t$time\t$_\t$bytes\t$client\t$method\t$_\t$url\t$status\t$_\t$_\t$query\t$_\t$_\t$_\t$host\t",
        labels: "time=date and time,bytes=sc-bytes,method=cs-method,url=cs-uri-stem,\
             status=sc-status,query=cs-uri-query,host=x-host-header",
    },
    // With extended logging.
    PatternFormat {
        name: "Bunny",
        pattern: "$_|$status|$time|$n|$n|$client|$_|$url|$_|$_|$_|$_|$bytes|$range|",
        labels: "status=Status Code,time=Timestamp,bytes=Body Bytes Sent,url=URL",
    },
    PatternFormat {
        name: "Bunny",
        pattern: "$_|$status|$time|$bytes|$n|$client|$_|$url|",
        labels: "status=Status Code,time=Timestamp,bytes=Bytes Sent,url=URL",
    },
    PatternFormat {
        name: "Squid",
        pattern: "$time $n $client $_/$status $bytes $method $url ",
        labels: "time=%ts,status=%>Hs,bytes=%<st,method=%rm,url=%ru",
    },
    // Also the combined format, and the text formats of Traefik, ingress-nginx and Fastly.
    PatternFormat {
        name: COMMON,
        pattern: r#"$prefix [$time] "$request" $status $bytes "#,
        labels: "prefix=the word before the client,time=the time in brackets,\
             request=the request line,status=the number after the request,\
             bytes=the number after the status",
    },
];

/// The names of fields in JSON and in headings, as `FIELD=NAME,NAME`. If a line has several names of
/// one field, the first in this table is used. The last row has names that belong to no one format.
/// Log shippers put the machine under `host`, so the names that mean only the site come before it.
pub(super) const NAMES: [(&str, &str); 7] = [
    (
        "CloudFront",
        "method=cs-method host=x-host-header,cs(Host),cs-host path=cs-uri-stem query=cs-uri-query \
         status=sc-status bytes=sc-bytes range=sc-range-start client=c-ip time=timestamp(ms)",
    ),
    (
        "Cloudflare",
        "time=EdgeStartTimestamp,EdgeEndTimestamp method=ClientRequestMethod \
         host=ClientRequestHost url=ClientRequestURI path=ClientRequestPath \
         status=EdgeResponseStatus sender=ClientRequestSource subrequest=WorkerSubrequest \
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
    ("Fastly", "time=time_start bytes=response_body_size,resp_body_size sender=fastly_is_edge"),
    (
        "Envoy",
        "time=start_time host=authority,:authority url=x-envoy-origin-path \
         status=response_code client=downstream_remote_address",
    ),
    (
        "",
        "time=time_ms,time,timestamp,ts,time_iso8601,msec,time_local,@timestamp,datetime,seconds,\
         time_s,timestamp_ms,time_us,time_ns date=date method=method,request_method \
         host=http_host,request_host,vhost,server_name,domain,host url=target,request_uri \
         request=request path=uri,url,path,request_path \
         query=query,args,query_string,request_query \
         status=status,response_status,status_code,statusCode size=object_size \
         bytes=bytes,body_bytes_sent,bodyBytesSent,size,bytes_sent,bytesSent \
         range=content_range,sent_http_content_range,contentRange,range,http_range \
         cache-control=cache_control,sent_http_cache_control \
         client=client,client_ip,remote_addr,remoteIp",
    ),
];
