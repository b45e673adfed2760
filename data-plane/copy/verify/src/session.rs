//! The readers and the plan that the steps of a verification use in turn, on its main thread.

use towpath_connect::TopicPartitionOffsets;

use crate::Tables;
use crate::context::{Context, Outcome, Stop};
use crate::effect::View;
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
    /// Opens a session, and returns it with the offsets from [`Self::catch_up`]. The sink may create or alter targets
    /// while catching up, so the plan is rebuilt if a target was not comparable or has changed. So it is if the source has
    /// meanwhile stored a change to its events.
    pub(crate) fn open_caught_up(
        context: &'a Context<'a>,
        again: Option<&Tables>,
    ) -> Outcome<(Self, TopicPartitionOffsets)> {
        let mut session = Self::open(context, again)?;
        let start = session.catch_up(View::Target)?;
        if !session.await_unfit_targets()?
            && !session.has_changed_target()?
            && !session.source.adopt_offset()?
        {
            return Ok((session, start));
        }
        let tables = std::mem::take(&mut session.plan.examined);
        drop(session);
        let mut session = Self::open(context, Some(&tables))?;
        let start = session.catch_up(View::Target)?;
        Ok((session, start))
    }

    /// Waits for the sink to catch up on [`Plan::unfit_topics`]. Returns `false` if there are none, or on a timeout.
    fn await_unfit_targets(&self) -> Outcome<bool> {
        if self.plan.unfit_topics.is_empty() {
            return Ok(false);
        }
        let ends = Topics::open(self.context, &self.plan.unfit_topics)?.ends()?;
        match self.await_sink(ends) {
            // Continue after a timeout. The sink may be unable to write these targets, but the other tables can still
            // be compared.
            Err(Stop::Inconclusive(_)) => Ok(false),
            waited => waited.map(|()| true),
        }
    }

    fn has_changed_target(&mut self) -> Outcome<bool> {
        let Some(target) = &mut self.target else {
            return Ok(false);
        };
        match self
            .plan
            .targets
            .keys()
            .try_for_each(|name| target.fetch(name, &[]).map(drop))
        {
            Err(Stop::Reader(_)) => Ok(true),
            fetched => fetched.map(|()| false),
        }
    }

    fn open(context: &'a Context<'a>, again: Option<&Tables>) -> Outcome<Self> {
        let mut source = Source::open(context)?;
        let mut target = Target::open(context)?;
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
            topics: Topics::open(context, plan.tables_by_topic.keys())?,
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
