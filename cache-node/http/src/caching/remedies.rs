//! The remedies that apply both to a single response and to a whole site.

pub(crate) const ORIGIN_ERROR: &str =
    "Read the origin's log. With ttl.stale_if_error_s, an earlier copy can replace such errors.";
pub(crate) const SET_COOKIE: &str =
    "If visitors do not need the cookie, set set_cookie = \"strip\".";
pub(crate) const AUTHORIZATION: &str = "For private files, set access = \"origin\". For public ones, \
                                        let the origin send `Cache-Control: public` with max-age.";
pub(crate) const VARY: &str = "Let the origin name a few request headers in Vary.";
pub(crate) const TOO_LARGE: &str = "Raise max_object_bytes.";
pub(crate) const HEADERS_TOO_LARGE: &str = "Let the origin send fewer headers.";
pub(crate) const UNIDENTIFIED: &str = "Let the origin send a strong ETag, without compression.";
pub(crate) const CLIENT_DIRECTIVE: &str = "Set client_directives = \"safe\".";
pub(crate) const VARIED_COOKIE: &str = "List the cookies that do not change the page in cookies.drop, \
                                        or the others in cookies.keep. In cookies.drop, \
                                        \"@analytics\" stands for the common ones.";
pub(crate) const VARIED_HEADER: &str =
    "If a header does not change the page, list it in request_headers.remove.";
pub(crate) const TRACKING: &str = "List tracking parameters in key.ignore.";
