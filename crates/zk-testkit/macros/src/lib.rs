//! Internal: this crate has no stable API.
//!
//! The attribute `zk_testkit::test`. The crate `zk_testkit` documents it. It only calls
//! `zk_testkit::run`, `zk_testkit::run_with_leak_check` or `zk_testkit::container::run_shared`.

use proc_macro::TokenStream;
use quote::quote;
use syn::meta::ParseNestedMeta;
use syn::{Expr, ItemFn, Token, parse_macro_input, parse_quote};

/// See `zk_testkit::test`.
#[proc_macro_attribute]
pub fn test(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let mut options = TestOptions::default();
    let parser = syn::meta::parser(|option| options.add(&option));
    parse_macro_input!(arguments with parser);
    let mut function = parse_macro_input!(function as ItemFn);
    // Attributes such as `#[ignore]` belong on the outer function, where the test runner reads
    // them.
    let attributes = std::mem::take(&mut function.attrs);
    let name = &function.sig.ident;
    let arguments = [quote!(_zk), quote!(_servers)];
    let arguments = arguments.iter().take(function.sig.inputs.len());
    let test = quote!(async |_zk, _servers| #name(#(#arguments),*).await);
    let checks_leaks = options.checks_leaks;
    let call = match options.container {
        Some(settings) => {
            quote!(container::run_shared(stringify!(#name), #settings, #checks_leaks, #test))
        }
        None if checks_leaks => {
            quote!(run_with_leak_check(stringify!(#name), ::zk_testkit::CLEANUP_TIMEOUT, #test))
        }
        None => quote!(run(stringify!(#name), #test)),
    };
    quote! {
        #(#attributes)*
        #[::core::prelude::v1::test]
        fn #name() {
            #function
            ::zk_testkit::#call;
        }
    }
    .into()
}

#[derive(Default)]
struct TestOptions {
    checks_leaks: bool,
    /// The builder of the shared ensemble.
    container: Option<Expr>,
}

impl TestOptions {
    fn add(&mut self, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        if option.path.is_ident("check_leaks") {
            self.checks_leaks = true;
        } else if !option.path.is_ident("container") {
            return Err(option.error("unknown option, expected `check_leaks` or `container`"));
        } else if option.input.peek(Token![=]) {
            self.container = Some(option.value()?.parse()?);
        } else {
            self.container = Some(parse_quote!(::zk_testkit::container::Ensemble::builder()));
        }
        Ok(())
    }
}
