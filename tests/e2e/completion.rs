//! Shell completion of object names.

use support::{Cluster, Terminal, cases};

#[test]
#[ignore = "needs root, fish, zsh"]
fn shells_complete_service_names() {
    let cluster = Cluster::with_busybox(1, 0);
    cluster.create_idle("warehouse", "");
    cases!(
        cluster,
        [bash_completes_service_names, zsh_completes_service_names, fish_completes_service_names]
    );
}

/// Starts a shell on a terminal with the packaged completion script loaded.
fn start_shell(cluster: &Cluster, shell_command: &str, setup: &str) -> Terminal {
    let line = format!("exec env TERM=dumb PS1='> ' {shell_command}");
    let mut terminal = Terminal::run(&cluster.shell_command("m1", &line));
    terminal.wait_for("> ");
    terminal.type_keys(&format!("{setup}; echo read\"\"y\n"));
    terminal.wait_for("ready");
    terminal.wait_for("> ");
    terminal
}

/// Completes a service name in three different argument positions.
fn assert_completes_service_name(terminal: &mut Terminal) {
    terminal.type_keys("swarmctl service inspect -f 'is {{.Spec.Name}}' ware\t\n");
    terminal.wait_for("is warehouse");
    terminal.type_keys("swarmctl service ls --format 'got {{.Name}}' --filter name=ware\t\n");
    terminal.wait_for("got warehouse");
    terminal.type_keys("swarmctl service sca\tware\t2 --detach\n");
    terminal.wait_for("warehouse scaled to 2");
}

fn bash_completes_service_names(cluster: &Cluster) {
    let setup = "source <(swarmctl completion bash)";
    assert_completes_service_name(&mut start_shell(cluster, "bash --norc --noprofile -i", setup));
}

fn zsh_completes_service_names(cluster: &Cluster) {
    let setup = "autoload -U compinit && compinit -u -D; source <(swarmctl completion zsh)";
    assert_completes_service_name(&mut start_shell(cluster, "zsh -f -i", setup));
}

fn fish_completes_service_names(cluster: &Cluster) {
    let fish = |line: &str| {
        let line = format!("swarmctl completion fish | source; complete -C '{line}'");
        cluster.shell("m1", &format!("fish --no-config -c \"{line}\"")).ok()
    };
    assert_eq!(fish("swarmctl service rm ware"), "warehouse");
    assert_eq!(fish("swarmctl service ls --filter name=ware"), "name=warehouse");
    assert!(fish("swarmctl serv").starts_with("service\tManage services"));
}
