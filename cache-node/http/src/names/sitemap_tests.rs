//! Tests the formats of sitemaps.

use super::*;
use crate::names::NameSpec;
use crate::site::Sites;

const NAME: &str = "sitemap:http://w/map";

/// The pages of a sitemap, and the number of its faults.
fn list_pages(body: &[u8]) -> Result<(String, usize), ResolveError> {
    list_selected(&NameSpec::new(NAME), body)
}

fn list_selected(spec: &NameSpec, body: &[u8]) -> Result<(String, usize), ResolveError> {
    let site = toml::from_str("name = 'w'\nhosts = ['w']\norigin = 'http://o.test'").unwrap();
    let sites = Sites::new(vec![site]).unwrap();
    let mut expander = Expander::new(&sites, spec)?;
    let pending = expander.next_document().unwrap();
    let headers = HeaderMap::new();
    expander.add_document(&pending, ReadDocument { headers: &headers, body, sha256: [0; 32] })?;
    let found = expander.finish()?;
    let pages: Vec<_> = found.requests[1..].iter().map(|it| it.url.target.as_str()).collect();
    Ok((pages.join(" "), found.faults.len()))
}

#[test]
fn sitemaps_are_read_in_every_format_and_encoding() {
    for text in [
        "<?xml version='1.0'?><!-- <sitemapindex></sitemapindex> --><urlset>\
         <!-- <url><loc>/old</loc></url> --><url><loc>/a<!-- c -->?b&amp;c</loc></url></urlset>",
        "<s:urlset xmlns:s='x'><s:url><i:image><i:loc>/i</i:loc></i:image>\
         <s:loc >/a?<![CDATA[b&]]>&#x63;</s:loc ></s:url></s:urlset>",
        "<urlset a='>'><url/><url><loc/></url><url><loc> /a?b&c </loc></url></urlset>",
        "\r\nhttp://w/a?b&c\r\n\r\nhttp://else.test/\r\n",
        "# pages\nhttp://w/a?b&c",
    ] {
        for text in [text.to_owned(), format!("\u{feff}{text}")] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for body in [text.as_bytes(), little.as_slice(), big.as_slice()] {
                assert_eq!(list_pages(body), Ok(("/a?b&c".to_owned(), 0)), "{text}");
            }
        }
    }
}

#[test]
fn slips_of_generators_cost_no_page() {
    for layout in [
        "<urlset><urlset>{a}{b}</urlset></urlset>",
        "<urlset><url>{a}{b}</url></urlset>",
        "<urlset>{a}</urlset><?xml version='1.0'?><urlset>{b}</urlset>",
        "Notice: x<br>\n<urlset>{a}{b}</urlset></p><script>1 < 2",
        "<urlset>{a}<url><i:image><i:caption>x<br>y</i:caption></i:image></url>{b}</urlset>",
        "<urlset>{a}<url><n:news><n:title>I <3 R&D</n:title></n:news></url>{b}</urlset>",
        "<urlset>{a}<url><lastmod>2020<br><loc>/b</loc></url></urlset>",
        "<urlset>{a}<URL><LOC>/b</LOC></URL></urlset>",
        &format!("<urlset>{{a}}{}{{b}}</urlset>", "<br>".repeat(50_000)),
        "<urlset>{a}<url><image:loc>/i</image:loc></url>{b}</urlset>",
    ] {
        let text = layout.replace("{a}", "<url><loc>/a</loc></url>");
        let text = text.replace("{b}", "<url><loc>/b</loc></url>");
        assert_eq!(list_pages(text.as_bytes()), Ok(("/a /b".to_owned(), 0)), "{layout}");
    }
    for link in ["<loc>/b<br>c</loc>", "<loc>/b"] {
        let text = format!("<urlset><url>{link}</url><url><loc>/a</loc></url></urlset>");
        assert_eq!(list_pages(text.as_bytes()), Ok(("/a".to_owned(), 1)), "{link}");
    }
    let truncated = "<urlset><url><loc>/a</loc></url></urlset><urlset><url><loc>/b</loc></url>";
    assert!(list_pages(truncated.as_bytes()).is_err());
}

#[test]
fn patterns_match_the_encoded_names_of_pages() {
    let spec = NameSpec { exclude: vec!["/über uns/*".into()], ..NameSpec::new(NAME) };
    let text = "http://w/%C3%BCber%20uns/a\nhttp://w/über uns/b\nhttp://w/c";
    assert_eq!(list_selected(&spec, text.as_bytes()), Ok(("/c".to_owned(), 0)));
}

#[test]
fn invalid_entries_are_left_out_up_to_a_limit() {
    let with_entries = |link: &str, count: usize| {
        let entries = format!("<url><loc>{link}</loc></url>").repeat(count);
        list_pages(format!("<urlset>{entries}<url><loc>/a</loc></url></urlset>").as_bytes())
    };
    assert_eq!(with_entries(&"b".repeat(1 << 20), 1), Ok(("/a".to_owned(), 1)));
    assert_eq!(with_entries("/b&#10;c", FAULTS_MAX), Ok(("/a".to_owned(), FAULTS_MAX)));
    assert_eq!(list_pages(b"http://w/n\xe9\nhttp://w/a"), Ok(("/a".to_owned(), 1)));
    assert!(with_entries("/b&#10;c", FAULTS_MAX + 1).is_err());
}

#[test]
fn entities_are_not_expanded_and_broken_sitemaps_are_refused() {
    let page = "<url><loc>/a?&e;</loc></url>";
    let declared = format!("<!DOCTYPE urlset [<!ENTITY e 'x'>]><urlset>{page}</urlset>");
    assert_eq!(list_pages(declared.as_bytes()).unwrap().0, "/a?&e;");
    let [starts, ends] = ["<a>", "</a>"].map(|tag| tag.repeat(xml::OPEN_TAGS_MAX));
    let deep = format!("<urlset>{page}{starts}{ends}</urlset>");
    for text in [deep, format!("<urlset>{page}"), "<html></html>".to_owned(), "Gone".to_owned()] {
        let error = list_pages(text.as_bytes()).unwrap_err();
        assert!(error.problem.ends_with("is not a complete sitemap"), "{error}");
    }
}
