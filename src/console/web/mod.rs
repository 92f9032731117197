//! The console's pages: plain HTML, CSS and JavaScript modules, embedded in the binary.
//!
//! `main.js` chooses a page by the address. A page describes its elements with `dom.js`, from the
//! responses that `poll.js` keeps current. `types.d.ts` has the API's types for `tsc`.
//! `tests/browser` runs the pages in Chromium.

macro_rules! embedded {
    ($($path:literal)*) => {
        &[$(($path, include_bytes!($path))),*]
    };
}

const ASSETS: &[(&str, &[u8])] = embedded! {
    "index.html" "icon.svg" "layout.css" "components.css" "charts.css"
    "main.js" "route.js" "api.js" "poll.js" "dom.js" "shortcuts.js"
    "widgets.js" "table.js" "charts.js" "dialog.js" "format.js" "json.js" "meanings.js"
    "pages/login.js" "pages/overview.js" "pages/cluster.js" "pages/topics.js" "pages/topic.js"
    "pages/messages.js" "pages/reader.js" "pages/records.js" "pages/produce.js"
    "pages/search.js" "pages/payload.js" "pages/formats.js" "pages/export.js"
    "pages/groups.js" "pages/group.js" "pages/reset.js"
    "pages/moves.js" "pages/clients.js" "pages/latency.js" "pages/security.js"
    "pages/configs.js" "pages/manage.js" "pages/mirror.js"
    "pages/client.js" "pages/findings.js"
};

/// Returns the content type and the bytes of the asset at a URL path.
pub(crate) fn asset(path: &str) -> Option<(&'static str, &'static [u8])> {
    let name = match path.strip_prefix('/')? {
        "" => "index.html",
        name => name,
    };
    let (_, bytes) = ASSETS.iter().find(|(it, _)| *it == name)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => return None,
    };
    Some((content_type, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assets_take_less_than_216_kib() {
        let bytes: usize = ASSETS.iter().map(|(_, bytes)| bytes.len()).sum();

        assert!(bytes < 216 << 10, "{bytes} bytes");
    }

    #[test]
    fn every_asset_is_served_and_no_other_file() {
        for (name, bytes) in ASSETS {
            assert_eq!(asset(&format!("/{name}")).map(|it| it.1), Some(*bytes));
        }
        assert_eq!(asset("/"), asset("/index.html"));
        for path in ["", "/mod.rs", "/types.d.ts", "/pages/../main.js"] {
            assert_eq!(asset(path), None, "{path}");
        }
    }
}
