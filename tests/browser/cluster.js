// Three secured nodes on the loopback interface, each with a console. Node 3's is read-only.

"use strict";

const { execFile, spawn } = require("node:child_process");
const { once } = require("node:events");
const { openSync, readFileSync, writeFileSync } = require("node:fs");
const { createServer } = require("node:net");
const { promisify } = require("node:util");

const HOST = "127.0.0.1";
const NODES = [1, 2, 3];
const COMMAND_MS_MAX = 90_000;

/**
 * Returns ports below the ephemeral range and below those of the steps that run beside this one,
 * so that no client or other broker takes one before its node.
 */
async function freePorts(count) {
  const ports = [];
  for (let port = 7_000 + (Date.now() % 900); ports.length < count; port++) {
    const server = createServer().listen(port, HOST);
    await once(server, "listening").then(
      () => ports.push(port),
      () => {},
    );
    await new Promise((resolve) => server.close(resolve));
  }
  return ports;
}

class Cluster {
  processes = new Map();
  passwords = new Map();

  constructor(thalweg, folder) {
    Object.assign(this, { thalweg, folder, secrets: `${folder}/secure` });
    process.on("exit", () => this.processes.forEach((it) => it.kill("SIGKILL")));
  }

  async start() {
    const ports = await freePorts(3 * NODES.length);
    this.brokers = NODES.map((node) => `${HOST}:${ports[node - 1]}`);
    this.consoles = NODES.map((node) => `${HOST}:${ports[node + 5]}`);
    const hosts = NODES.map((node) => `${this.brokers[node - 1]}:${ports[node + 2]}`);
    const paths = ["--data-dir", `${this.folder}/data`, "--audit-log", `${this.folder}/audit`];
    await this.run("secure", "init", "--hosts", hosts.join(), "--dir", this.secrets, ...paths);
    const settings = readFileSync(`${this.secrets}/admin.librdkafka.conf`, "utf8");
    this.passwords.set("admin", /^sasl.password=(.*)$/m.exec(settings)[1]);
    for (const node of NODES) {
      const log = openSync(`${this.folder}/n${node}.log`, "a");
      // With more cores than there are, no node pins its threads to those that others use.
      const words = ["serve", "--dev", "--cores", "8", "--shards", "2"];
      words.push("--config", `${this.secrets}/node-${node}/server.properties`);
      words.push("--console", this.consoles[node - 1]);
      if (node === 3) words.push("--console-read-only");
      this.processes.set(node, spawn(this.thalweg, words, { stdio: ["ignore", log, log] }));
    }
    await this.command("cluster status --wait 80s");
  }

  /** Starts a single broker without security, and returns its address. */
  async startSource() {
    const address = `${HOST}:${(await freePorts(1))[0]}`;
    const words = ["serve", "--dev", "--cores", "8", "--shards", "1", "--console", "off"];
    this.spawn("source", [...words, "--listen", address, "--data-dir", `${this.folder}/source`]);
    return address;
  }

  /** Starts a single broker with a registry. Returns its address, and its number for `url`. */
  async startWithRegistry(url) {
    const [address, web] = (await freePorts(2)).map((port) => `${HOST}:${port}`);
    const words = ["serve", "--dev", "--cores", "8", "--shards", "1", "--listen", address];
    words.push("--console", web, "--console-schema-registry-url", url);
    this.spawn("formats", [...words, "--data-dir", `${this.folder}/formats`]);
    return { address, node: this.consoles.push(web) };
  }

  /** Starts to copy the topics of `source` to this cluster, and returns the mirror's process. */
  startMirror(source) {
    const target = ["--to", this.brokers[0], "--to-config", `${this.secrets}/admin.properties`];
    return this.spawn("mirror", ["mirror", "run", "--from", source, ...target]);
  }

  spawn(name, words) {
    const log = openSync(`${this.folder}/${name}.log`, "a");
    this.processes.set(name, spawn(this.thalweg, words, { stdio: ["ignore", log, log] }));
    return this.processes.get(name);
  }

  url(node) {
    return `http://${this.consoles[node - 1]}`;
  }

  async kill(node) {
    const child = this.processes.get(node);
    this.processes.delete(node);
    child.kill("SIGKILL");
    await once(child, "exit");
  }

  async run(...words) {
    return (await promisify(execFile)(this.thalweg, words, { timeout: COMMAND_MS_MAX })).stdout;
  }

  /** Runs a command as the administrator, and returns what it prints. */
  print(line, ...more) {
    const client = ["--command-config", `${this.secrets}/admin.properties`];
    return this.run(...line.split(" "), ...more, ...client, "--bootstrap-server", this.brokers[0]);
  }

  /** Like `print`, but returns the JSON values. */
  async lines(line, ...more) {
    const printed = await this.print(line, ...more, "--output", "json");
    return printed.split("\n").filter(Boolean).map(JSON.parse);
  }

  async command(line, ...more) {
    return (await this.lines(line, ...more)).at(-1);
  }

  /** Returns the figures of `thalweg top`, from the console of `node`. */
  async top(node) {
    const client = ["--command-config", `${this.secrets}/admin.properties`, "--output", "json"];
    return JSON.parse(await this.run("top", "--console", this.url(node), ...client));
  }

  async addUser(name) {
    this.passwords.set(name, `the password of ${name}`);
    writeFileSync(`${this.folder}/password`, this.passwords.get(name), { mode: 0o600 });
    await this.command("user add", name, "--password-file", `${this.folder}/password`);
  }
}

module.exports = { Cluster, NODES };
