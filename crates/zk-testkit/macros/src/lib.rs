//! Internal: this crate has no stable API.
//!
//! The attribute `zk_testkit::test`. The crate `zk_testkit` documents it. It only calls
//! `zk_testkit::run` or `zk_testkit::run_with_leak_check`.

use proc_macro::TokenStream;
use quote::quote;
use syn::{Ident, ItemFn, parse_macro_input};

/// See `zk_testkit::test`.
#[proc_macro_attribute]
pub fn test(option: TokenStream, function: TokenStream) -> TokenStream {
    let option = parse_macro_input!(option as Option<Ident>);
    let mut function = parse_macro_input!(function as ItemFn);
    // Attributes such as `#[ignore]` belong on the outer function, where the test runner reads
    // them.
    let attributes = std::mem::take(&mut function.attrs);
    let name = &function.sig.ident;
    let arguments = [quote!(_zk), quote!(_server)];
    let arguments = arguments.iter().take(function.sig.inputs.len());
    let test = quote!(async |_zk, _server| #name(#(#arguments),*).await);
    let call = match option {
        None => quote!(run(stringify!(#name), #test)),
        Some(option) if option == "check_leaks" => {
            quote!(run_with_leak_check(stringify!(#name), ::zk_testkit::CLEANUP_TIMEOUT, #test))
        }
        Some(option) => {
            let text = format!("unknown option `{option}`, expected `check_leaks`");
            return syn::Error::new(option.span(), text)
                .into_compile_error()
                .into();
        }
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
