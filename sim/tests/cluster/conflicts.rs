//! Two applications in one cluster that use the same name for different actor types.

use std::time::Duration;

use gritmesh_actor::Registry;
use gritmesh_sim::{Sim, Warnings};

mod shop {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        total: u64,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn pay(&mut self, cents: u64) {
            self.total += cents;
        }
    }
}

mod kitchen {
    use gritmesh_actor::{actor, handlers};
    use serde::{Deserialize, Serialize};

    #[actor(name = "order", crate = gritmesh_actor)]
    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Order {
        meals: Vec<String>,
    }

    #[handlers(crate = gritmesh_actor)]
    impl Order {
        fn cook(&mut self, meal: String) {
            self.meals.push(meal);
        }
    }
}

#[test]
fn each_node_warns_once_of_another_type_with_the_same_name() {
    Warnings::during(|warnings| {
        let of_types = || warnings.with("different actor types");
        let builds = [Registry::new().with::<shop::Order>(), Registry::new().with::<kitchen::Order>()];
        let mut sim = Sim::new(6).nodes(3).builds(builds).start();
        sim.advance(Duration::from_secs(10));
        assert_eq!(of_types(), [""; 0], "all nodes run the same build");
        sim.roll(0, 1);
        let all_warn = sim.run_until(Duration::from_secs(30), |_| of_types().len() == 3);
        assert!(all_warn, "{:?}", of_types());
        sim.advance(Duration::from_secs(30));
        let warned = of_types();
        assert_eq!(warned.len(), 3, "{warned:?}");
        assert!(
            warned.iter().all(|text| text.contains("order.pay") || text.contains("order.cook")),
            "{warned:?}"
        );
    });
}
