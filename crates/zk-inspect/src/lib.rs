//! What `zk` and the web console show of recipes, and how they edit quotas.
//!
//! The functions return values, and the two programs only print them. So both name the same
//! holders. They differ in how much they read, which is the job of their [`TreeReader`].

mod barriers;
mod count;
mod holders;
mod job_queues;
mod leases;
mod nodes;
mod queues;
pub mod quota;
mod ranks;
mod reader;
mod recipes;

pub use count::ItemCount;
pub use holders::{HoldersAndWaiters, read_holders};
pub use job_queues::{JobList, JobQueueReport, JobReport, has_job_queue};
pub use leases::{LeaseReport, read_leases};
pub use nodes::RecipeNode;
pub use ranks::{LeaseTaker, read_takers};
pub use reader::{ReadLimits, TreeReader};
pub use recipes::{
    ConfigRevision, RecipeReport, RecipeState, detect_recipe, detect_recipes, read_recipe,
};
pub use zk_recipes::__private::{ChildList, ChildLister, NameFilter, or_empty};
