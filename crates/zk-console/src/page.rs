//! The files of the page. They are part of the binary.

use axum::Router;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::routing::get;

const HTML_TYPE: &str = "text/html; charset=utf-8";
const CSS_TYPE: &str = "text/css; charset=utf-8";
const SCRIPT_TYPE: &str = "text/javascript; charset=utf-8";
const SVG_TYPE: &str = "image/svg+xml";

/// The browser loads and runs only files of the console, and no other page can show the console in
/// a frame. So the data of a znode cannot run as a script, even if the page has a bug.
const SECURITY_POLICY: &str = "\
    default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($($path:literal => $kind:ident $file:literal),* $(,)?) => {
        [$(($path, $kind, include_str!(concat!("page/", $file)))),*]
    };
}

const STATIC_FILES: [(&str, &str, &str); 14] = files! {
    "/" => HTML_TYPE "index.html",
    "/console/style.css" => CSS_TYPE "style.css",
    "/console/icon.svg" => SVG_TYPE "icon.svg",
    "/console/app.js" => SCRIPT_TYPE "app.js",
    "/console/dom.js" => SCRIPT_TYPE "dom.js",
    "/console/acl.js" => SCRIPT_TYPE "acl.js",
    "/console/api.js" => SCRIPT_TYPE "api.js",
    "/console/chart.js" => SCRIPT_TYPE "chart.js",
    "/console/ensemble.js" => SCRIPT_TYPE "ensemble.js",
    "/console/tree.js" => SCRIPT_TYPE "tree.js",
    "/console/recipes.js" => SCRIPT_TYPE "recipes.js",
    "/console/actions.js" => SCRIPT_TYPE "actions.js",
    "/console/clients.js" => SCRIPT_TYPE "clients.js",
    "/console/quotas.js" => SCRIPT_TYPE "quotas.js",
};

pub(crate) fn routes() -> Router {
    STATIC_FILES
        .into_iter()
        .fold(Router::new(), |router, (path, kind, text)| {
            let headers = [
                (CONTENT_TYPE, kind),
                (CONTENT_SECURITY_POLICY, SECURITY_POLICY),
                (X_CONTENT_TYPE_OPTIONS, "nosniff"),
                (REFERRER_POLICY, "no-referrer"),
                // After an update of the server, the browser must not use files of the old page.
                (CACHE_CONTROL, "no-cache"),
            ];
            router.route(path, get(async move || (headers, text)))
        })
}
