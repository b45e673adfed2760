//! A fixed history with each kind of fault and schema change, so that even a run with few seeds covers them all.

use towpath_copy::sink::Atomicity;

use super::History;
use crate::model::database::Database;
use crate::model::target::Outage;
use crate::model::{ALL, Backend};

const KEYED: u64 = 1;
/// The ID of the table without a key. An insert that is applied twice shows up there as a duplicate row.
const KEYLESS: u64 = 2;
/// More than the commits from a rewrite to the publication of its reload.
const RELOAD_COMMITS: usize = 8;

impl<T: Backend> History<T> {
    pub(super) fn recover_from_each_fault(&mut self) {
        let mut database = Database::new();
        database.is_strict = self.is_real;
        database.create("a", &[0]);
        database.create("b", &[]);
        database.commit();
        self.start_from(database);

        self.change_rows();
        self.interrupt(Outage::AfterCommit, &[KEYED, KEYLESS], b'a');
        self.interrupt(Outage::BeforeCommit, &[KEYED], b'b');
        self.resume_stale_sink(KEYED);
        self.resume_stale_sink(KEYLESS);
        self.migrate();
        self.pipeline.settle();
        self.change_rows();
        self.assert_no_reload();

        let atomicity = self.pipeline.server().atomicity;
        self.interrupt(Outage::BeforeCommit, &[KEYED, KEYLESS], b'c');
        if atomicity != Atomicity::None {
            self.assert_no_reload();
        }
        self.migrate();
        self.interrupt(Outage::BeforeCommit, &[KEYED], b'd');
        if atomicity == Atomicity::Full {
            self.assert_no_reload();
        }

        if atomicity == Atomicity::Rows {
            (0..RELOAD_COMMITS).for_each(|commits| self.interrupt_tied_reload(commits));
        }

        self.pipeline.database.rewrite(KEYED);
        self.pipeline.database.drop_table(KEYLESS);
        self.pipeline.database.commit();
        self.pipeline.settle();
    }

    fn change_rows(&mut self) {
        for id in [KEYED, KEYLESS].repeat(10) {
            self.pipeline.database.change_row(id, &mut self.dice);
        }
        self.pipeline.database.commit();
        self.pipeline.settle();
    }

    /// Inserts `key` into `tables`, and makes the sink lose its connection while it commits the inserts.
    fn interrupt(&mut self, outage: Outage, tables: &[u64], key: u8) {
        let database = &mut self.pipeline.database;
        for &id in tables {
            database.insert(id, key);
        }
        database.commit();
        self.pipeline.server().outage = Some((outage, 0));
        self.pipeline.settle();
    }

    /// Reloads a table with other columns while another is held for it, and loses the connection after `commits` commits.
    fn interrupt_tied_reload(&mut self, commits: usize) {
        let database = &mut self.pipeline.database;
        database.alter(KEYED).columns[0].name.push('x');
        database.rewrite(KEYED);
        database.insert(KEYLESS, b'e');
        database.commit();

        self.pipeline.server().outage = Some((Outage::BeforeCommit, commits));
        self.pipeline.settle();
        self.pipeline.server().outage = None;
    }

    /// Tests fencing: a stale sink tries to insert a row that the new sink has already inserted and deleted.
    fn resume_stale_sink(&mut self, id: u64) {
        let pipeline = &mut self.pipeline;
        let mut stale = pipeline.restart_sink();
        let index = pipeline.database.tables[&id].rows.len();
        pipeline.database.insert(id, b'z');
        pipeline.database.commit();
        pipeline.produce(ALL);
        let count = pipeline.topic.records.len() - stale.offset;
        pipeline.database.modify(id, index, None, None);
        pipeline.database.commit();
        pipeline.run();
        stale.put(&pipeline.topic, count).unwrap();
        pipeline.settle();
    }

    /// Adds, renames and drops columns, and exchanges the names of the tables.
    fn migrate(&mut self) {
        let database = &mut self.pipeline.database;
        for id in [KEYED, KEYLESS] {
            database.add_column(id);
            let columns = &mut database.alter(id).columns;
            columns[0].name.push('x');
            columns.retain(|column| column.id != 2);
        }
        database.rename(database.id_of("a").unwrap(), "b");
        database.commit();
    }

    fn assert_no_reload(&self) {
        assert_eq!(self.pipeline.contents().reloads, 0, "a needless reload");
    }
}
