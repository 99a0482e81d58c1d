//! PURE. The rules of a shared cache (RFC 9111).
//!
//! | module | purpose |
//! |---|---|
//! | `audience` | decides who may get a response |
//! | `file_types` | tells files from pages |
//! | `shared_files` | decides when logged-in users get the files of guests |
//! | `storable` | decides which responses may be stored |
//! | `response_facts` | the types that `audience` and `storable` share |
//! | `changed_site` | applies a site's current settings to what is stored |
//! | `serve` | decides how a stored response may be used |
//! | `downstream` | tells browsers and other caches a lifetime, or that a response is stale |
//! | `fill_note` | what a key's first response means for its next request |
//! | `directives`, `surrogate` | parse `Cache-Control`, targeted fields and `Surrogate-Control` |
//! | `syntax` | parses seconds and lists with quoted text |
//! | `freshness` | lifetime and age |
//! | `ttl_bounds` | keeps lifetimes between a site's `ttl.min_s` and `ttl.max_s` |
//! | `uncached` | names the reason why a response produces no cache hits |
//! | `costly_names` | names the headers, cookies and parameters that cost hits |
//! | `explain`, `advice` | explain a URL's rule, key and lifetime, and the decision about a response |
//! | `remedies` | the advice that also applies to a whole site |
//! | `conditional` | preconditions, validators, and updates by `304` |
//! | `validation` | validates a stored response with a client's own request |
//! | `version` | identifies a version of the content |
//! | `vary` | selects among the variants of a response |
//! | `compression` | chooses between a response and its compressed copies |
//! | `origin_compression` | `Vary`, entity-tags and ranges of responses that the origin has compressed |
//! | `parts` | large objects that are stored in parts |
//! | `web_files` | scripts, styles and fonts, and what origins send instead during a deployment |

pub mod advice;
pub mod audience;
pub mod changed_site;
pub mod compression;
pub mod conditional;
pub mod costly_names;
pub mod directives;
pub mod downstream;
pub mod explain;
pub mod file_types;
pub mod fill_note;
pub mod freshness;
pub mod origin_compression;
pub mod parts;
pub(crate) mod remedies;
mod response_facts;
pub mod serve;
pub mod shared_files;
pub mod storable;
pub mod surrogate;
pub mod syntax;
pub mod ttl_bounds;
pub mod uncached;
pub mod validation;
pub mod vary;
pub mod version;
pub mod web_files;
