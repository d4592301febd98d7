use gritmesh_actor::{actor, handlers};

type BankResult<T> = Result<T, String>;

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Account;

#[handlers(crate = gritmesh_actor)]
impl Account {
    fn withdraw(&mut self) -> BankResult<u64> {
        Err("no money".to_owned())
    }
}

fn main() {}
