"""``solvent testnet``: generate a test network's keys, genesis file and node commands, and run it locally."""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from types import FrameType
from typing import Any

import click

from solvent.cli.chains import load_chain
from solvent.cli.node.accounts import compute_validator_stake, secret_of, write_accounts, write_validator_account
from solvent.cli.node.hosts import LOOPBACK, HostType, choose_interface, format_url, is_loopback, is_name
from solvent.cli.node.invitation import Invitation
from solvent.cli.node.temporary_chains import keep_chain, temporary_chain
from solvent.cli.node.workers import WORKERS, require_workers, worker_arguments
from solvent.cli.node_packages import require_node
from solvent.cli.output import fail, say, warn
from solvent.cli.paths import UserPath
from solvent.cli.processes import INTERRUPTED, Child, ChildProcesses, interrupt
from solvent.cli.service import outlive_log_reader
from solvent.client import Client, ClientError
from solvent.node.keystore import Keystore, read_password, write_private
from solvent.node.networks import VALIDATOR_STAKE, Validator, build_network_genesis, describe_known_keys, load_node_key
from solvent.node.signals import get_stop_signals
from solvent.p2p.addresses import address_at, parse_address, parse_public_address
from solvent.p2p.interface import AddressInvalid, Limits
from solvent.reads.known_networks import confirm_network
from solvent.runtime.errors import SolventError
from solvent.runtime.genesis import canonical_json, parse_genesis
from solvent.runtime.releases.versions import newest_version

STATUS_SECONDS = 5.0
START_SECONDS = 120.0
FAREWELL_LINES = 200
"""How many of the last lines in a worker's log are searched for what it has at stake."""
LEAVE_SECONDS = 20.0
"""How long a worker may take to stop. It waits for a block with its last call, which takes two slots or more."""
FULL = "rpc"
EXAMPLE = Path(__file__).parents[2] / "examples" / "mnist.py"


class NoNetwork(SolventError):
    """A folder does not contain a network written by `solvent testnet`."""


@dataclass(frozen=True, slots=True)
class Member:
    """One node of the network: its name, which is also its folder, its ports, and its identity as a peer.

    A validator also has the file with the password of its keys. Others find it at ``host``. It listens there
    too, unless it has an ``interface``. A member that ``has_faucet`` runs the network's faucet.
    """

    name: str
    port: int
    rpc_port: int
    peer: str
    password_file: Path | None = None
    host: str = LOOPBACK
    metrics_port: int | None = None
    has_faucet: bool = False
    interface: str = ""

    @property
    def address(self) -> str:
        """The node's peer-to-peer address."""
        return str(address_at(self.host, self.port, self.peer))

    @property
    def local_host(self) -> str:
        """Where the node's own machine reaches it. Many routers do not pass its traffic back to it."""
        return LOOPBACK if self.interface else self.host

    @property
    def url(self) -> str:
        """The node's RPC URL on its own machine."""
        return format_url(self.local_host, self.rpc_port)

    @property
    def public_url(self) -> str:
        """The node's RPC URL for other machines."""
        return format_url(self.host, self.rpc_port)

    @property
    def is_validator(self) -> bool:
        return self.password_file is not None


def write_network(
    folder: Path,
    ports: Sequence[tuple[int, int]],
    password_file: Path | None = None,
    parameters: dict[str, Any] | None = None,
    metrics_ports: Sequence[int] = (),
    hosts: Sequence[str] = (),
    fresh_keys: bool = False,
) -> list[Member]:
    """Write all that a network needs with one node at each pair of (network, RPC) ports: validators, then a full node.

    The password in ``password_file`` opens the validators' keys; without it each session key has a password of its own,
    in its node's folder. ``parameters`` overrides those of the preset, group by group; without ``metrics_ports`` no
    metrics are served. ``hosts`` are the nodes' IP addresses or names, by default localhost; with them the genesis file
    lists the validators as boot nodes. With ``fresh_keys``, new accounts are funded in place of the development
    accounts. Returns the members in that order.
    """
    password = None if password_file is None else read_password(password_file)
    validators: list[Validator] = []
    members: list[Member] = []
    for number, (port, rpc_port) in enumerate(ports[:-1], start=1):
        name = f"validator-{number}"
        session = _write_session_key(folder / name, password)
        validators.append(Validator(write_validator_account(folder, name, password), session))
        opens = (password_file or folder / name / "password").resolve()
        members.append(Member(name, port, rpc_port, _peer_id(folder / name), opens))
    members.append(Member(FULL, *ports[-1], _peer_id(folder / FULL), has_faucet=True))
    if hosts:
        members = [
            replace(member, host=own, interface=choose_interface(own))
            for member, own in zip(members, hosts, strict=True)
        ]
    if metrics_ports:
        members = [replace(member, metrics_port=own) for member, own in zip(members, metrics_ports, strict=True)]
    funded = write_accounts(folder) if fresh_keys else None
    stake = compute_validator_stake(len(validators)) if fresh_keys else VALIDATOR_STAKE
    chain_id = f"testnet-{os.urandom(4).hex()}"
    genesis = build_network_genesis(chain_id, "Solvent Testnet", validators, int(time.time()), funded, stake)
    if hosts:
        genesis["bootnodes"] = [member.address for member in members if member.is_validator]
    genesis["parameters"] = parameters or {}
    genesis["upgrades"] = {str(newest_version()): 1}
    (folder / "genesis.json").write_text(canonical_json(genesis), encoding="utf-8")
    (folder / "commands.sh").write_text(_format_commands(folder, members), encoding="utf-8")
    return members


def _format_commands(folder: Path, members: list[Member]) -> str:
    lines = ["#!/bin/sh", "# One node a line: run each in a terminal, or on a machine, of its own.", "exit 1", ""]
    lines += [shlex.join(["solvent", *arguments_of(folder.resolve(), member, members)]) for member in members]
    return "\n".join(lines) + "\n"


def read_network(folder: Path) -> list[Member]:
    """Read the members of a network that `write_network` wrote, even from a moved folder. Raises `NoNetwork`."""
    try:
        lines = (folder / "commands.sh").read_text(encoding="utf-8").splitlines()
        commands = [shlex.split(line)[2:] for line in lines if line.startswith("solvent node ")]
        members = [_read_member(folder, dict(pairwise(arguments))) for arguments in commands]
    except (OSError, ValueError, KeyError, IndexError, AddressInvalid) as error:
        raise NoNetwork(f"{folder} holds no network that can be resumed: {error!r}") from None
    if not members or not (folder / "genesis.json").is_file():
        raise NoNetwork(f"{folder} holds no network that can be resumed")
    return members


def _read_member(folder: Path, options: dict[str, str]) -> Member:
    """Reconstruct a member from its command line; ``options`` maps each option to its value."""
    name = options["--name"]
    listen = parse_address(options["--listen-addr"])
    public = parse_public_address(options["--public-addr"]) if "--public-addr" in options else None
    password_file = options.get("--password-file")
    if password_file is not None and (folder / name / "password").exists():
        password_file = str((folder / name / "password").resolve())
    metrics_port = options.get("--prometheus-port")
    return Member(
        name=name,
        port=listen.port,
        rpc_port=int(options["--rpc-port"]),
        peer=_peer_id(folder / name),
        password_file=None if password_file is None else Path(password_file),
        host=(public or listen).host,
        metrics_port=None if metrics_port is None else int(metrics_port),
        has_faucet="--faucet" in options,
        interface=listen.host if public else "",
    )


def _write_session_key(folder: Path, password: str | None) -> bytes:
    """Generate a node's session key, encrypted with ``password`` or else a random one. Return its public key."""
    folder.mkdir(parents=True)
    if password is None:
        password = os.urandom(16).hex()
        write_private(folder / "password", password.encode() + b"\n")
    return Keystore(folder / "keystore").generate(password).public


def _peer_id(folder: Path) -> str:
    from solvent.p2p.host import SocketHost  # the network library takes a second to load

    return SocketHost(load_node_key(folder / "network"), "", ()).id


def arguments_of(folder: Path, member: Member, members: list[Member]) -> list[str]:
    """Return the arguments of ``solvent`` that run a member."""
    arguments = ["node", "--chain", str(folder / "genesis.json"), "--base-path", str(folder / member.name)]
    arguments += ["--name", member.name, *_list_listening_options(member)]
    if member.metrics_port is None:
        arguments += ["--no-prometheus"]
    else:
        arguments += ["--prometheus-port", str(member.metrics_port)]
    if len(members) > Limits().connections_per_address:
        arguments += ["--connections-per-address", str(2 * len(members))]  # of two that dial each other, one stays
    if member.password_file is not None:
        arguments += ["--validator", "--password-file", str(member.password_file)]
    if member.has_faucet:
        arguments += ["--faucet", secret_of(folder, "faucet")]
    for other in members:
        if other != member and other.is_validator:
            host = other.local_host if other.host == member.host else other.host
            arguments += ["--bootnodes", str(address_at(host, other.port, other.peer))]
    return arguments


def _list_listening_options(member: Member) -> list[str]:
    interface = member.interface or member.host
    options = ["--listen-addr", str(address_at(interface, member.port)), "--rpc-port", str(member.rpc_port)]
    if member.host != LOOPBACK:
        options += ["--rpc-external"]
    if ":" in interface:
        options += ["--ipv6"]
    if member.interface:
        options += ["--public-addr", str(address_at(member.host, member.port))]
    if is_name(member.host):  # a node accepts its own explorer only at an IP address
        options += ["--rpc-cors", member.public_url]
    return options


@click.command(name="testnet")
@click.argument("validators", type=click.IntRange(1, 32), required=False)
@click.option(
    "--out",
    type=UserPath(file_okay=False),
    help="Write the network to this folder. With --run, resume a network that is already there.",
)
@click.option("--run", "start", is_flag=True, help="Run all nodes on this machine until Ctrl-C.")
@click.option(
    "--keystore-password-file",
    type=UserPath(exists=True, dir_okay=False),
    help="Encrypt the validators' session and account keys with the password in this file. Default: a session key's "
    "password is random and in its node's folder, and the account keys in the folder `accounts` are not encrypted.",
)
@click.option("--workers", is_flag=True, help="With --run: also run a solver, a verifier and a whistleblower.")
@click.option(
    "--fresh-keys",
    is_flag=True,
    help="Fund new accounts, saved in the folder `accounts`, in place of //Alice and the other publicly known ones.",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    type=HostType(),
    help="Let other machines join at this IPv4 address, IPv6 address or DNS name, which may be a router's or a cloud's "
    "public one. Or give one for each validator and then one for the full node. Default: localhost only.",
)
@click.option(
    "--port",
    default=30333,
    show_default=True,
    help="Use this peer-to-peer port for the full node, and the next ones for validators.",
)
@click.option(
    "--rpc-port",
    default=9944,
    show_default=True,
    help="Use this RPC port for the full node, and the next ones for validators.",
)
@click.option(
    "--prometheus-port",
    default=9615,
    show_default=True,
    help="Use this metrics port for the full node, and the next ones for validators.",
)
def command(
    validators: int | None,
    out: Path | None,
    start: bool,
    keystore_password_file: Path | None,
    workers: bool,
    fresh_keys: bool,
    hosts: tuple[str, ...],
    **first: int,
) -> None:
    """Create a test network of VALIDATORS validators and one full node.

    Writes keys, a genesis file and each node's command. Development accounts such as //Alice are funded with test
    tokens, and the full node runs a faucet. --run also starts the network; without --out it is deleted on exit.

    \b
    solvent testnet 4 --run              run a temporary network
    solvent testnet 4 --out net --run    keep it; the same command resumes it
    solvent testnet 4 --out net --run --fresh-keys --host 192.0.2.1    let others join
    """
    if out is None and not start:
        raise click.UsageError("specify a folder with --out DIR, or add --run for a temporary network")
    if workers and not start:
        raise click.UsageError("--workers requires --run")
    require_node(has_peers=True)
    if workers:
        require_workers()
    is_there = out is not None and out.exists() and any(out.iterdir())
    if validators is None and not is_there:
        raise click.UsageError("specify how many validators, as in: solvent testnet 4 --run")
    if not is_there and len(hosts) not in (0, 1, (validators or 0) + 1):
        raise click.UsageError(f"give --host once, or once for each of the {(validators or 0) + 1} nodes")
    last = 65535 - (validators or 0)
    for name, port in first.items():
        if not 1 <= port <= last:
            hint = f"--{name.replace('_', '-')}"
            raise click.BadParameter(f"{port} is not from 1 to {last}; validators use the next ports", param_hint=hint)
    if is_there and not start:
        made = f", or add --run to start {out} again" if out and (out / "commands.sh").exists() else ""
        fail(f"{out} is not empty; choose a new folder{made}")
    if out is not None:
        keep_chain(out)
    with temporary_chain("testnet") as temporary:
        folder = out or temporary
        try:
            if is_there:
                members = _move_to(folder, _take_up(folder, validators), hosts)
            else:
                say(f"Generating keys for {validators} validator{'' if validators == 1 else 's'} ...")
                count = (validators or 0) + 1
                places = list(hosts) * (count if len(hosts) == 1 else 1)
                order = _number_ports(places or [LOOPBACK] * count)
                ports = [(first["port"] + number, first["rpc_port"] + number) for number in order]
                metrics_ports = [first["prometheus_port"] + number for number in order]
                members = write_network(folder, ports, keystore_password_file, None, metrics_ports, places, fresh_keys)
            _warn_of_known_keys(folder, members)
            if start:
                run_network(folder, members, workers)
            else:
                say(f"Wrote {folder}: genesis.json, a folder for each node, and {folder / 'commands.sh'}")
        except (SolventError, OSError) as error:
            fail(str(error))


def _number_ports(hosts: list[str]) -> list[int]:
    """Return each node's offset from the first port, so that nodes of one host differ. The last node's is 0."""
    return [[hosts[-1], *hosts[:index]].count(host) for index, host in enumerate(hosts[:-1])] + [0]


def _warn_of_known_keys(folder: Path, members: list[Member]) -> None:
    is_published = not all(is_loopback(member.host) for member in members)
    if is_published and (danger := describe_known_keys(load_chain(str(folder / "genesis.json")))):
        warn(danger)


def _take_up(folder: Path, validators: int | None) -> list[Member]:
    """Load the network in a folder, checking its number of validators. Its nodes keep their ports."""
    members = read_network(folder)
    count = sum(member.is_validator for member in members)
    if validators not in (None, count):
        raise NoNetwork(f"{folder} holds a network of {count} validators, not of {validators}: choose a new folder")
    say(f"Resuming the network in {folder}, with {count} validator{'s' if count > 1 else ''}.")
    return members


def _move_to(folder: Path, members: list[Member], hosts: tuple[str, ...]) -> list[Member]:
    """Give a resumed network the address of ``--host``, since a home's or a cloud machine's can change."""
    if not hosts:
        return members
    if len(set(hosts)) > 1 or len({member.host for member in members}) > 1:
        if list(hosts) != [member.host for member in members]:
            warn(f"--host is ignored, because it moves only nodes that share one host; edit {folder / 'commands.sh'}")
        return members
    moved = [replace(member, host=hosts[0], interface=choose_interface(hosts[0])) for member in members]
    if moved != members:
        genesis = parse_genesis((folder / "genesis.json").read_bytes())
        genesis["bootnodes"] = [member.address for member in moved if member.is_validator]  # not part of its hash
        write_private(folder / "genesis.json", canonical_json(genesis).encode())
        write_private(folder / "commands.sh", _format_commands(folder, moved).encode())
    if hosts[0] != members[0].host:
        say(f"Its address changes from {members[0].host} to {hosts[0]}. Hand out the new join URL.")
    return moved


def run_network(folder: Path, members: list[Member], workers: bool) -> None:
    """Run all members as processes and print their status, until Ctrl-C or until one fails."""
    outlive_log_reader()
    INTERRUPTED.clear()
    previous = {number: signal.signal(number, _interrupt_once) for number in get_stop_signals()}
    clients = {member.name: Client(member.url, patience=0.0) for member in members}
    try:
        with ChildProcesses(folder / "logs") as children, ExitStack() as stack:
            stack.callback(_stop_workers, children)
            for member in members:
                children.start(member.name, *arguments_of(folder, member, members))
            say(f"Starting {len(members)} nodes; their logs are in {folder / 'logs'} ...")
            _wait_until_all_answer(clients, children)
            _require_own(clients, members)
            for member in members:
                confirm_network(member.public_url, clients[FULL].genesis_hash())
            if workers:
                for number, role in enumerate(WORKERS):
                    children.start(role, *worker_arguments(folder, role, members[number % len(members)].url))
            _welcome(folder, members, clients[FULL].genesis_hash(), workers)
            while not INTERRUPTED.is_set():
                _handle_exits(children)
                _rotate_logs(children)
                say(f"{time.strftime('%H:%M:%S')}  {describe(clients)}")
                time.sleep(STATUS_SECONDS)
    except KeyboardInterrupt:
        say("Stopped.")
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
        for client in clients.values():
            client.close()


def _rotate_logs(children: ChildProcesses) -> None:
    for child in children.children.values():
        try:
            child.rotate_log()
        except OSError as error:
            warn(f"cannot rotate the log of {child.name}: {error}")


def _interrupt_once(number: int, frame: FrameType | None) -> None:
    """Ignore later signals, which would stop the nodes before the workers. A closing terminal sends SIGHUP twice."""
    for stop_signal in get_stop_signals():
        signal.signal(stop_signal, signal.SIG_IGN)
    interrupt(number, frame)


def _stop_workers(children: ChildProcesses) -> None:
    """Stop the workers while the nodes still make blocks, so that they can leave the draw."""
    roles = WORKERS.keys() & children.children.keys()
    for role in roles:
        children.children[role].signal(signal.SIGTERM)
    for role in roles:
        child = children.children[role]
        children.stop(role, LEAVE_SECONDS)
        _repeat_farewell(child)


def _repeat_farewell(worker: Child) -> None:
    """Print what a stopped worker has last logged about switching off."""
    for line in worker.tail(FAREWELL_LINES).rpartition(" started ")[2].splitlines():
        if " switching off " in line[:40]:
            say(line)


def _welcome(folder: Path, members: list[Member], genesis_hash: bytes, workers: bool) -> None:
    """Print example commands for the network that has just started."""
    full = members[-1]
    secrets = {name: shlex.quote(secret_of(folder, name)) for name in (*WORKERS, "submitter")}
    say(f"RPC      {full.url} (full node; validators have the ports after it)")
    say(f"Join     solvent node --join {Invitation(full.public_url, genesis_hash)}")
    if full.interface:
        ports = ", ".join(map(str, (full.rpc_port, *sorted(member.port for member in members))))
        say(f"         Open or forward the TCP ports {ports} from {full.host} to this machine.")
    else:
        say("         On this machine, add: --rpc-port 0 --listen-addr /ip4/127.0.0.1/tcp/0 --no-prometheus")
    say(f"Try      solvent tx transfer --from {secrets['submitter']} --to //Bob 5 --url {full.url}")
    if workers:
        say(f"Workers  {', '.join(f'{role} as {secrets[role]}' for role in WORKERS)}, each on a different node")
    else:
        say(f"Earn     solvent worker check solver --url {full.url}")
        say(f"Audit    solvent worker verifier --from {secrets['verifier']} --url {full.url}")
    example = shlex.quote(str(EXAMPLE.resolve()))
    say(f"Submit   solvent task submit {example} --from {secrets['submitter']} --public --url {full.url}")
    say("Ctrl-C stops everything.", "")


def _handle_exits(children: ChildProcesses) -> None:
    """Continue without a worker that was told to leave or to stop. If any other process has ended, stop and exit."""
    for child in children.dead():
        if child.name in WORKERS and child.process.returncode == 0:
            children.stop(child.name)
            say(f"The {child.name} has stopped. The network continues without it.")
            continue
        children.stop_all()
        fail(f"{child.name} exited unexpectedly:\n{child.tail()}")


def _wait_until_all_answer(clients: dict[str, Client], children: ChildProcesses) -> None:
    deadline = time.monotonic() + START_SECONDS
    waiting = dict(clients)
    while waiting:
        _handle_exits(children)
        if time.monotonic() > deadline:
            fail(f"{', '.join(waiting)} did not start within {START_SECONDS:.0f} seconds")
        for name, client in list(waiting.items()):
            try:
                client.head()
                del waiting[name]
            except ClientError:
                time.sleep(0.2)


def _require_own(clients: dict[str, Client], members: list[Member]) -> None:
    """Exit if another network's nodes answer on the members' ports."""
    for member in members:
        if clients[member.name].call("system_localPeerId") != member.peer:
            fail(f"another node answers at {member.url}: stop it, or create this network again with another --rpc-port")


def describe(clients: dict[str, Client]) -> str:
    """Summarize the best and finalized heights, and list the nodes that lag or do not answer."""
    heights: dict[str, tuple[int, int]] = {}
    for name, client in clients.items():
        try:
            heights[name] = (client.head().number, client.finalized_number())
        except ClientError:
            continue
    if not heights:
        return "no node answers"
    best, final = max(best for best, _ in heights.values()), max(final for _, final in heights.values())
    late = [f"{name} at #{own} (final #{done})" for name, (own, done) in heights.items() if best - own > 2]
    silent = [f"{name} does not answer" for name in clients if name not in heights]
    together = [] if late or silent else ["all nodes in sync"]
    return "; ".join([f"best #{best}, final #{final}", *late, *silent, *together])
