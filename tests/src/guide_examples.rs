//! Makes doctests of the examples in the guide and the READMEs. They are in this crate because a
//! published crate cannot include files from outside its package.

#[doc = include_str!("../../README.md")]
mod readme {}

#[doc = include_str!("../../zk-client/README.md")]
mod client_readme {}

#[doc = include_str!("../../recipes/README.md")]
mod recipes_readme {}

#[doc = include_str!("../../crates/zk-testkit/README.md")]
mod testkit_readme {}

#[doc = include_str!("../../docs/applications/barriers.md")]
mod barriers {}

#[doc = include_str!("../../docs/applications/caches.md")]
mod caches {}

#[doc = include_str!("../../docs/applications/coming-from-curator.md")]
mod coming_from_curator {}

#[doc = include_str!("../../docs/applications/configuration.md")]
mod configuration {}

#[doc = include_str!("../../docs/applications/discovery.md")]
mod discovery {}

#[doc = include_str!("../../docs/applications/elections.md")]
mod elections {}

#[doc = include_str!("../../docs/applications/first-program.md")]
mod first_program {}

#[doc = include_str!("../../docs/applications/groups.md")]
mod groups {}

#[doc = include_str!("../../docs/applications/guards.md")]
mod guards {}

#[doc = include_str!("../../docs/applications/locks.md")]
mod locks {}

#[doc = include_str!("../../docs/applications/queues.md")]
mod queues {}

#[doc = include_str!("../../docs/applications/tasks.md")]
mod tasks {}

#[doc = include_str!("../../docs/applications/extensions.md")]
mod extensions {}

#[doc = include_str!("../../docs/applications/testing.md")]
mod testing {}

#[doc = include_str!("../../docs/applications/tls-and-sasl.md")]
mod tls_and_sasl {}

#[doc = include_str!("../../docs/applications/values.md")]
mod values {}
