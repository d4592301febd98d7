//! Runs the guests of `wasm/fixtures`, which are compiled from ordinary source code.

use gritmesh_runtime::FailureCode;

use super::{actor, settings};

const COUNTER: &[u8] = include_bytes!("../../../fixtures/counter.wasm");
const COUNTER_2: &[u8] = include_bytes!("../../../fixtures/counter2.wasm");
const GREETER: &[u8] = include_bytes!("../../../fixtures/greeter.wasm");
const ACCOUNT: &[u8] = include_bytes!("../../../fixtures/account.wasm");
const ASSEMBLYSCRIPT: &[u8] = include_bytes!("../../../fixtures/asgreeter.wasm");

#[test]
fn a_counter_keeps_its_total() {
    let mut counter = actor(settings(), COUNTER);
    assert_eq!(counter.call("add", &(5,)), Ok(5_i64));
    counter.passivate();
    assert_eq!((counter.call("add", &(2,)), counter.call("get", &())), (Ok(7_i64), Ok(7_i64)));
    assert_eq!(counter.call::<i64>("add", &("five",)).unwrap_err().code, FailureCode::BadArguments);
    assert_eq!(actor(settings(), COUNTER_2).call("add", &(5,)), Ok(10_i64));
}

#[test]
fn a_greeter_uses_collections_other_actors_and_reminders() {
    let mut greeter = actor(settings(), GREETER);
    assert_eq!(greeter.call("greet", &("ann",)), Ok("Hello ann!".to_owned()));
    greeter.passivate();
    assert_eq!(greeter.call("greet", &("ann",)), Ok("Hello ann! This is greeting number 2.".to_owned()));
    assert_eq!(greeter.call("people", &()), Ok(1_u64));
    greeter.answer("greeter/bob", "greet", &("eve",), &"Hi eve!");
    assert_eq!(greeter.call("introduce", &("eve", "bob")), Ok("bob says: Hi eve!".to_owned()));
    assert_eq!(greeter.call("forget_later", &()), Ok(()));
    assert_eq!(greeter.reminders()[0].method, "forget");
    assert_eq!((greeter.call("forget", &()), greeter.call("people", &())), (Ok(()), Ok(0_u64)));
    assert_eq!(greeter.call("print", &(150,)), Ok(15_000_000_u64), "no frame is as large as this");
    for (at, page) in [(0, 0), (1 << 20, 10), (14_999_999, 149)] {
        assert_eq!(greeter.call("letter", &(at,)), Ok(vec![page]));
    }
}

#[test]
fn the_account_of_the_bank_works_as_in_a_node() {
    let mut account = actor(settings(), ACCOUNT);
    assert_eq!(account.call("deposit", &(10,)), Ok(10_u64));
    let refused = account.call::<u64>("withdraw", &(11,)).unwrap_err();
    assert_eq!(refused.code, FailureCode::ActorError);
    assert_eq!(refused.detail, "the balance is 10, but 11 were requested");
    assert_eq!(account.call("transfer", &("bob", 4)), Ok(6_u64));
    assert_eq!(format!("{:?}", account.sent()), "[account/bob.credit(4)]");
    assert_eq!(account.call::<u64>("transfer", &("1", 4)).unwrap_err().code, FailureCode::ActorError);
    account.passivate();
    assert_eq!(account.call("balance", &()), Ok(6_u64));
}

#[test]
fn a_guest_need_not_be_written_in_rust() {
    let mut greeter = actor(settings(), ASSEMBLYSCRIPT);
    assert_eq!(greeter.call("greet", &("ann",)), Ok("Hello ann, you are guest number 1!".to_owned()));
    greeter.passivate();
    assert_eq!(greeter.call("greet", &("bob",)), Ok("Hello bob, you are guest number 2!".to_owned()));
    assert_eq!(greeter.call("greeted", &()), Ok(2_u64));
}
