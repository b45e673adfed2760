//! The readers and the plan that the steps of a verification use in turn, on its main thread.

use crate::Tables;
use crate::context::{Context, Outcome};
use crate::plan::{Plan, Prober};
use crate::readers::{Source, Target};
use crate::render::Predictor;
use crate::topics::Topics;

pub(crate) struct Session<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) source: Source<'a>,
    /// `None` if no target is compared.
    pub(crate) target: Option<Target<'a>>,
    pub(crate) predictor: Predictor,
    pub(crate) topics: Topics<'a>,
    pub(crate) plan: Plan,
}

impl<'a> Session<'a> {
    pub(crate) fn open(context: &'a Context<'a>, again: Option<&Tables>) -> Outcome<Self> {
        let (mut source, mut target) = (Source::open(context)?, Target::open(context)?);
        let mut predictor = Predictor::new(context, target.is_some())?;
        let mut prober = Prober {
            context,
            source: &mut source,
            target: target.as_mut(),
            predictor: &mut predictor,
        };
        let plan = Plan::new(context, &mut prober, again)?;
        Ok(Self {
            context,
            source,
            target,
            predictor,
            topics: Topics::open(context, &plan)?,
            plan,
        })
    }

    pub(crate) fn prober(&mut self) -> Prober<'_, 'a> {
        Prober {
            context: self.context,
            source: &mut self.source,
            target: self.target.as_mut(),
            predictor: &mut self.predictor,
        }
    }

    /// Abandons the tables whose definitions have changed, because their rows were compared in an obsolete form.
    pub(crate) fn check_definitions(&mut self) -> Outcome<()> {
        for (index, table) in &self.plan.tables {
            self.context
                .isolate(&[*index], self.source.fetch(&table.name, &[]))?;
        }
        Ok(())
    }
}
