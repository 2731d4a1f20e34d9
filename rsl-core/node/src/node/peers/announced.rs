//! The settings that concern the whole set, although each member has its own value: `lead_priority` and
//! `compress`. The members exchange them in their summaries. Both rest while a member runs a library that
//! does not know them [V7-71] [V7-75].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::Peers;
use crate::engine::{DEFAULT_PRIORITY, Event, Priorities};
use crate::node::context::Context;
use crate::types::{Instant, MemberId};
use crate::wire::{Release, Summary};

#[derive(Debug, Default)]
pub(crate) struct AnnouncedSettings {
    /// The other members that have set a priority.
    priorities: BTreeMap<MemberId, u32>,
    /// The other members that compress.
    compressing: BTreeSet<MemberId>,
    /// What the engine was last told.
    in_effect: Priorities,
    is_ready: bool,
}

impl AnnouncedSettings {
    /// Fills in this member's own values.
    pub(crate) fn put(cx: &Context, summary: &mut Summary) {
        summary.lead_priority = Some(cx.settings.lead_priority).filter(|own| *own != DEFAULT_PRIORITY);
        summary.compresses = cx.state.service.compresses.load(Ordering::Relaxed).then_some(());
    }

    pub(crate) fn take(&mut self, member: MemberId, summary: &Summary) {
        match summary.lead_priority {
            Some(priority) => self.priorities.insert(member, priority),
            None => self.priorities.remove(&member),
        };
        match summary.compresses {
            Some(()) => self.compressing.insert(member),
            None => self.compressing.remove(&member),
        };
    }

    /// Whether the engine has to know when this member is ready.
    pub(crate) fn needs_readiness(&self) -> bool {
        !self.in_effect.is_empty()
    }

    pub(crate) fn set_ready(&mut self, cx: &mut Context, is_ready: bool) {
        if std::mem::replace(&mut self.is_ready, is_ready) != is_ready {
            cx.events.push(Event::Ready(is_ready));
        }
    }

    /// Puts the settings into effect, as far as the releases of the members allow.
    pub(crate) fn apply(&mut self, cx: &mut Context, peers: Peers<'_>, now: Instant) {
        self.priorities.retain(|member, _| cx.members.contains(*member));
        self.compressing.retain(|member| cx.members.contains(*member));
        let own = cx.settings.engine.member;
        let others = || cx.members.nodes.iter().map(|node| node.id).filter(|member| *member != own);
        let older = others().find(|member| peers.release_of(*member).is_some_and(|its| !its.knows_sites()));
        let are_all_known = !cx.members.nodes.is_empty()
            && others().all(|member| peers.release_of(member).is_some_and(Release::knows_sites));

        let service = &cx.state.service;
        let wants_compression = cx.settings.compress && service.is_on() && !cx.state.stored.is_on();
        let compresses = wants_compression && are_all_known;
        service.compresses.store(compresses, Ordering::Relaxed);
        service.set_compresses.store(compresses || !self.compressing.is_empty(), Ordering::Relaxed);

        let has_priority = cx.settings.lead_priority != DEFAULT_PRIORITY;
        let mut priorities = Priorities::new();
        if let Some(member) = older {
            for (is_set, name) in [(has_priority, "lead_priority"), (wants_compression, "compress")] {
                if is_set {
                    cx.reports.tell_resting_setting(now, member, name);
                }
            }
        // A claim to the lead travels in a field that earlier protocol versions lack.
        } else if cx.core.version().has_payload() {
            priorities.clone_from(&self.priorities);
            priorities.extend(has_priority.then_some((own, cx.settings.lead_priority)));
        }
        if self.in_effect != priorities {
            self.in_effect.clone_from(&priorities);
            cx.events.insert(0, Event::Priorities(Box::new(priorities)));
        }
    }
}
