//! What exports, imports and moves tell an operator in advance.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::export::{ExportFile, Warning};

use super::fleet::{Fleet, export, operator};

#[tokio::test(start_paused = true)]
async fn an_import_warns_before_it_overwrites_or_quarantines() {
    let fleet = Fleet::stopped().await;
    let member = fleet.start(&fleet.old, "a").await;
    let mut file = ExportFile::read(export(&fleet.old).await.as_bytes()).unwrap();
    member.shutdown().await.unwrap();
    let overwriting = "will overwrite its checkpoints (orders, tenants), schedules (job, paused), \
                       pauses (paused)";
    let quarantine = "no group in this store will get a new lease for 30s";
    for (store, wanted) in
        [(fleet.new, vec![quarantine]), (fleet.old, vec![overwriting, quarantine])]
    {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let warnings = seen.clone();
        let state = operator(&store).await.state().replace(wanted.len() > 1);
        let state = state.on_warning(move |warning| {
            assert_eq!(store.quarantine(), None);
            warnings.lock().unwrap().push(warning.to_string());
        });
        state.import(&mut file).await.unwrap();
        let seen = seen.lock().unwrap();
        assert_eq!(seen.len(), wanted.len(), "{seen:?}");
        for (warning, part) in seen.iter().zip(wanted) {
            assert!(warning.contains(part), "{warning}");
        }
    }
}

/// Z5.
#[tokio::test(start_paused = true)]
async fn an_export_warns_if_its_tokens_are_too_far_ahead_to_import() {
    for lead in [Duration::from_secs(50), Duration::from_hours(30 * 24)] {
        let fleet = Fleet::stopped().await;
        fleet.old.step_forward(lead);
        let member = fleet.start(&fleet.old, "a").await;
        member.shutdown().await.unwrap();
        fleet.old.step_back(lead);
        let seen = Arc::new(Mutex::new(Vec::new()));
        let warnings = seen.clone();
        let state = operator(&fleet.old).await.state();
        let state = state.on_warning(move |warning| warnings.lock().unwrap().push(warning.clone()));
        state.export(Vec::new()).await.unwrap();
        let seen = seen.lock().unwrap();
        if lead < Duration::from_mins(1) {
            assert_eq!(*seen, []);
        } else {
            assert!(matches!(seen[..], [Warning::TokensAhead { .. }]), "{seen:?}");
        }
    }
}

/// Z5.
#[tokio::test(start_paused = true)]
async fn a_plan_predicts_how_long_the_move_takes() {
    let old = MemoryStore::builder().max_ttl(Duration::from_secs(200)).build();
    let new = MemoryStore::new();
    new.step_back(Duration::from_secs(20));
    let source = operator(&old).await;
    source.placement().cordon("a").await.unwrap();
    let target = operator(&new).await;
    let plan = source.state().plan_move(&target).await.unwrap();
    assert_eq!(plan.downtime, Duration::from_mins(2));
    let began = tokio::time::Instant::now();
    source.state().move_to(&target, "there").await.unwrap();
    assert_eq!(began.elapsed().as_secs(), plan.downtime.as_secs());
}
