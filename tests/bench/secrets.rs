//! W18: tasks that share a secret in Vault, against the same tasks with a stored secret.

use quorate_model::Namespace;
use quorate_test_support::vault::Vault;

use crate::report::{Figure, Goal, median};
use crate::servers::Servers;
use crate::works::{self, Result, Scale, text};

pub(crate) async fn shared(scale: Scale) -> Result<Vec<Figure>> {
    let Some(vault) = Vault::start() else {
        println!("W18 is skipped, because Vault is not installed");
        return Ok(Vec::new());
    };
    vault.run("kv put secret/bench key=shared-value");
    vault.allow(&["secret/data/bench"]);
    let keys = vault.file("secret.keys", &"5a".repeat(32));
    let servers =
        Servers::start(1, &["--vault", &vault.token_settings(), "--secret-keys", &keys]).await?;
    let client = servers.client()?;
    client.set_vault_path(&Namespace::DEFAULT, Some("secret")).await.map_err(text)?;
    client.put_secret("STORED", "shared-value", None).await.map_err(text)?;
    client
        .put_secret_source("READ", &"vault:secret/bench#key".parse()?, None)
        .await
        .map_err(text)?;
    let tasks: Vec<_> =
        (0..scale.parallel).map(|at| format!("{{id: t{at}, run: 'true'}}")).collect();
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..scale.rounds {
        for (name, seconds) in ["STORED", "READ"].into_iter().zip(&mut samples) {
            let source = format!("secrets: [{name}]\ntasks: [{}]\n", tasks.join(", "));
            seconds.push(works::run(&client, "shared", source).await?.as_secs_f64());
        }
    }
    let [stored, read] = samples.map(|mut seconds| median(&mut seconds));
    let reads =
        f64::from(u32::try_from(vault.requests("read", "secret/data/bench")).map_err(text)?);
    let name = format!("{} tasks that share a secret in Vault", scale.parallel);
    Ok(vec![
        Figure::new("W18", 1, &name, read, "s")
            .against("a stored secret", Some(stored))
            .aiming(Goal::TimesYardstick(1.1)),
        Figure::new("W18", 1, &format!("reads in {} such runs", scale.rounds), reads, "reads"),
    ])
}
