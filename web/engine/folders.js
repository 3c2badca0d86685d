// The reader's files as a read-only Emscripten file system, which reads from the disk only what Python asks for.
// Emscripten's own WORKERFS cannot map a file, and would hide one that is named __proto__.
import { EngineError } from "./errors.js";

const MOUNT_POINT = "/files";
const DIRECTORY_MODE = 0o040555;
const FILE_MODE = 0o100444;
const ACCESS_MODE_BITS = 3;
const BLOCK_BYTES = 64 * 1024;
const PIECE_BYTES = 16 * 1024 * 1024;
/** The largest buffer of a 32-bit Python. */
const MAX_FILE_BYTES = 2 ** 31 - 1;

class ReaderFiles {
  /** The first failure of the browser, as an EngineError. */
  fault = null;

  constructor(pyodide, folders) {
    this.FS = pyodide.FS;
    this.codes = pyodide.ERRNO_CODES;
    this.emscripten = pyodide._module;
    this.folders = folders;
  }

  mount() {
    const root = this.createNode(null, "/", null);
    for (const [folderName, entries] of Object.entries(this.folders)) {
      const folder = this.createNode(root, folderName, null);
      for (const { path, file } of entries) this.add(folder, path, file);
    }
    return root;
  }

  add(folder, path, file) {
    const names = path.split("/");
    let node = folder;
    for (const [index, name] of names.entries()) {
      const content = index === names.length - 1 ? file : null;
      const existing = node.children.get(name);
      if (["", ".", ".."].includes(name) || (existing && (content || existing.file))) {
        throw new EngineError("unreadable", path, `The path ${JSON.stringify(path)} is invalid or occurs twice.`);
      }
      node = existing ?? this.createNode(node, name, content);
    }
  }

  createNode(parent, name, file) {
    const node = this.FS.createNode(parent, name, file ? FILE_MODE : DIRECTORY_MODE);
    parent?.children.set(name, node);
    return Object.assign(node, { file, children: new Map(), node_ops: this.nodeOps, stream_ops: this.streamOps });
  }

  refuse(code, fault = null) {
    this.fault ??= fault;
    throw new this.FS.ErrnoError(this.codes[code]);
  }

  /** Copy part of a file into Python's memory, a piece at a time. Returns the number of bytes. */
  read(node, heap, address, length, position) {
    const part = node.file.slice(position, position + length);
    for (let done = 0; done < part.size; done += PIECE_BYTES) {
      heap.set(this.readBlob(node, part.slice(done, done + PIECE_BYTES)), address + done);
    }
    return part.size;
  }

  readBlob(node, blob) {
    try {
      const bytes = new Int8Array(new FileReaderSync().readAsArrayBuffer(blob));
      if (bytes.length !== blob.size) throw new Error("its size has changed");
      return bytes;
    } catch (error) {
      return this.refuse("EIO", new EngineError("unreadable", `${node.name}: ${error}`));
    }
  }

  nodeOps = {
    getattr: (node) => {
      const size = node.file?.size ?? 0;
      // A file that has been moved since it was chosen seems empty, until it is read.
      if (node.file && !size) this.readBlob(node, node.file);
      const time = new Date(node.file?.lastModified ?? 0);
      const identity = { dev: 1, ino: node.id, mode: node.mode, nlink: 1, uid: 0, gid: 0, rdev: 0 };
      const blocks = { blksize: BLOCK_BYTES, blocks: Math.ceil(size / 512) };
      return { ...identity, ...blocks, size, atime: time, mtime: time, ctime: time };
    },
    lookup: (parent, name) => parent.children.get(name) ?? this.refuse("ENOENT"),
    readdir: (node) => [".", "..", ...node.children.keys()],
  };

  streamOps = {
    open: ({ node, flags }) => {
      if (flags & ACCESS_MODE_BITS) this.refuse("EROFS");
      if (node.file?.size > MAX_FILE_BYTES) {
        const size = `${(node.file.size / 2 ** 30).toFixed(1)} GiB`;
        const message = `${JSON.stringify(node.name)} has ${size}, but this page can load only files under 2 GiB.`;
        this.refuse("EFBIG", new EngineError("memory", "", message));
      }
    },
    read: ({ node }, heap, address, length, position) => this.read(node, heap, address, length, position),
    llseek: (stream, offset, whence) => {
      const position = offset + [0, stream.position, stream.node.file?.size ?? 0][whence];
      return position >= 0 ? position : this.refuse("EINVAL");
    },
    // WebAssembly has no virtual memory, so a mapping is a copy. munmap frees it.
    mmap: ({ node }, length, position) => {
      const address = this.emscripten.mmapAlloc(length);
      if (!address) this.refuse("ENOMEM", new EngineError("memory", `${node.name}: ${length} bytes`));
      this.read(node, this.emscripten.HEAP8, address, length, position);
      return { ptr: address, allocated: true };
    },
  };
}

/** Return `work()`, with the folders of `Engine.call` in the working directory. */
export function withFolders(pyodide, folders, work) {
  const { FS } = pyodide;
  const files = new ReaderFiles(pyodide, folders);
  FS.mkdirTree(MOUNT_POINT);
  FS.mount(files, {}, MOUNT_POINT);
  FS.chdir(MOUNT_POINT);
  try {
    return work();
  } finally {
    // This replaces any result: Python may have taken a file that it could not read for a malformed one.
    if (files.fault) throw files.fault;
    FS.chdir("/");
    FS.unmount(MOUNT_POINT);
  }
}
