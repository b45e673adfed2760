//! Starts and stops control plane nodes, and sends user requests to them.

use std::sync::Arc;

use rand::RngExt;

use super::World;
use crate::agenda::{Actor, Event, LinkId};
use crate::group::{NODES, lock};
use crate::node::Node;
use crate::users;

impl World {
    pub(crate) fn stop_node(&mut self, number: usize) {
        let links: Vec<LinkId> = self
            .links
            .iter()
            .filter(|(_, link)| link.node == number)
            .map(|(id, _)| *id)
            .collect();
        for link in links {
            self.reset(link);
        }
        if let Some(node) = self.nodes[number].take() {
            node.stop();
        }
        lock(&self.group).crash(number);
    }

    pub(crate) fn start_node(&mut self, number: usize) {
        let mut group = lock(&self.group);
        if group.isolated == Some(number) {
            group.rejoin();
        }
        if group.nodes[number].is_up {
            return;
        }
        group.restart(number);
        drop(group);
        self.note(|_| format!("node {number} starts"));
        self.nodes[number] = Some(Node::start(
            &self.group,
            number,
            self.seed,
            &self.agenda,
            &self.living,
            &mut self.tasks,
        ));
    }

    pub(super) fn node(&self, number: usize) -> Option<&Node> {
        self.nodes[number].as_ref()
    }

    pub(super) fn plan_user(&mut self) {
        // Send requests faster while there is a deposed leader, because a stale read needs a write to the new leader
        // and a read from the old one in quick succession.
        let has_deposed_leader = lock(&self.group).deposed_leader().is_some();
        let longest_pause = if has_deposed_leader { 100 } else { 1_200 };
        let at = self.now() + self.rng.random_range(20..=longest_pause);
        self.agenda.add(at, Actor::User(0), Event::Act);
    }

    pub(super) fn let_user_act(&mut self) {
        if self.is_healed {
            return;
        }
        let workers: Vec<String> = self.workers.iter().map(|worker| worker.id.clone()).collect();
        let now = self.now();
        let (number, request) = self.users.act(&mut self.rng, &workers, now);
        self.ask(number, request);
        self.read_from_deposed_leader();
        self.plan_user();
    }

    /// Reads every connector from the node that is most likely to give a stale answer.
    fn read_from_deposed_leader(&mut self) {
        let Some(node) = lock(&self.group).deposed_leader() else {
            return;
        };
        for name in self.users.names() {
            let number = self.users.ask_for(&name, self.now());
            self.ask_node(node, number, users::Request::Read(name));
        }
    }

    /// Sends a request to a node that considers itself the leader, or else to a random node.
    pub(super) fn ask(&mut self, number: u64, request: users::Request) {
        let leading: Vec<usize> = {
            let group = lock(&self.group);
            (0..NODES).filter(|node| group.believes_it_leads(*node)).collect()
        };
        let node = match leading.len() {
            0 => self.rng.random_range(0..NODES),
            count => leading[self.rng.random_range(0..count)],
        };
        self.ask_node(node, number, request);
    }

    fn ask_node(&mut self, node: usize, number: u64, request: users::Request) {
        let store = self.nodes[node].as_ref().map(|node| Arc::clone(&node.store));
        if let Some(store) = store {
            users::ask(number, request, store, Arc::clone(&self.agenda), &mut self.tasks);
        }
    }
}
