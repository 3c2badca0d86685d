// Folders from the picker, a drop or the example. One is `{name, entries}`, and an entry `{path, file}`. The `file` of an
// empty subfolder is null. A single file, which can be a base model, also has `isFile`.
// A folder on the disk has the time `listedAt`. Only a dropped one has `listAgain`: the picker gives just a list of files.

const CERTIFICATE = "certificate.json";
const WEIGHTS_SUFFIX = ".safetensors";
/** The Hugging Face cache has its files here, unless they came through Xet: then these too are symbolic links. */
const HUB_BLOB = /(^|\/)blobs\/[0-9a-f]{40,64}$/;
/** The names of a repository in that cache, of its folder of snapshots, and of a snapshot. */
const HUB_FOLDER = /^(models--.+|snapshots|[0-9a-f]{40})$/;
const HUB_ADVICE = "To get a copy without links, run: hf download NAME --local-dir DIR";
const ARCHIVE = /\.(zip|tar|tgz|7z|rar|tar\.\w+)$/i;
const OTHER_WEIGHTS = /(model[^/]*\.bin|\.(pt|pth|ckpt|gguf|h5|msgpack|onnx))$/i;
const MAX_ENTRIES = 100_000;
/** What Finder and Explorer leave beside a folder that they have unpacked. */
const LITTER = /^__MACOSX(\/|$)|(^|\/)(\.DS_Store|desktop\.ini|Thumbs\.db)$/i;

/** The reader's choice cannot be used. The message says what to do. */
export class FolderError extends Error {}

function requireFew(entries) {
  if (entries.length > MAX_ENTRIES) throw new FolderError("That folder has too many files. Choose the model's own.");
}

export function readPicked(files) {
  if (!files.length) return { name: "", entries: [] };
  requireFew(files);
  const [name] = files[0].webkitRelativePath.split("/");
  const entries = files.map((file) => ({ path: file.webkitRelativePath.slice(name.length + 1), file }));
  return { name, entries, listedAt: new Date() };
}

const openFile = (entry) => new Promise((resolve, reject) => entry.file(resolve, reject));

async function* listChildren(directory) {
  const reader = directory.createReader();
  for (;;) {
    const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!batch.length) return;
    yield* batch;
  }
}

async function collect(directory, prefix, entries) {
  for await (const child of listChildren(directory)) {
    const path = prefix + child.name;
    const before = entries.length;
    if (child.isFile) entries.push({ path, file: await openFile(child) });
    else await collect(child, `${path}/`, entries);
    if (entries.length === before) entries.push({ path, file: null });
    requireFew(entries);
  }
}

async function listFolder(directory) {
  const folder = { name: directory.name, entries: [], listedAt: new Date(), listAgain: () => listFolder(directory) };
  await collect(directory, "", folder.entries);
  return folder;
}

/** Call this within the drop event: its items are gone afterwards. */
export async function readDropped(transfer) {
  const items = [...transfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  if (items.length !== 1) throw new FolderError("Drop one whole folder, not the files in it.");
  const [{ name, isFile }] = items;
  return isFile ? { name, isFile, entries: [{ path: name, file: transfer.files[0] }] } : listFolder(items[0]);
}

const findPath = ({ entries }, pattern) =>
  entries.find(({ path, file }) => file && !LITTER.test(path) && pattern.test(path))?.path;

/** Why the page sees nothing that it can use, if the files may be there in another form. */
function explainHidden(folder) {
  if (HUB_FOLDER.test(folder.name) || findPath(folder, HUB_BLOB))
    return `That is the Hugging Face cache, whose symbolic links a page cannot read. ${HUB_ADVICE}`;
  if (!findPath(folder, /./))
    return `That folder is empty, or has only symbolic links, which a page cannot read. ${HUB_ADVICE}`;
  const archive = findPath(folder, ARCHIVE);
  return archive && `${archive} is an archive. Unpack it, and choose the folder that comes out.`;
}

function explainNoCertificate(folder) {
  if (findPath(folder, /\.safetensors$/) || findPath(folder, OTHER_WEIGHTS))
    return `That model has no ${CERTIFICATE}, so there is nothing to verify. Ask its publisher for a certified folder.`;
  return explainHidden(folder) ?? `That folder has neither a model nor a ${CERTIFICATE}. Choose the model's folder.`;
}

function explainNoSafetensors(folder) {
  const weights = findPath(folder, OTHER_WEIGHTS);
  if (weights)
    return `The verifier reads only safetensors, not ${weights}. Download the base in that format, or convert it with save_pretrained.`;
  return explainHidden(folder) ?? "There is no safetensors file in that. Choose the base model's folder.";
}

/**
 * The model's folder, without the parents that unpacking adds. A parent with other files is refused: the reader would
 * take the verdict to cover them.
 */
export function findModel(folder) {
  if (folder.isFile) throw new FolderError("That is a file. Drop the model's folder, and unpack an archive first.");
  const paths = folder.entries.map(({ path }) => path).filter((path) => !LITTER.test(path));
  const nested = paths.filter((path) => path.endsWith(`/${CERTIFICATE}`));
  if (paths.includes(CERTIFICATE)) return folder;
  if (!nested.length) throw new FolderError(explainNoCertificate(folder));

  const shortest = nested.reduce((path, other) => (other.length < path.length ? other : path));
  const prefix = shortest.slice(0, -CERTIFICATE.length);
  const name = `${folder.name}/${prefix.slice(0, -1)}`;
  if (!paths.every((path) => path.startsWith(prefix)))
    throw new FolderError(`That folder has no ${CERTIFICATE}. Choose one that does, such as ${name}.`);
  const inside = folder.entries.filter(({ path }) => path.startsWith(prefix));
  return { ...folder, name, entries: inside.map(({ path, file }) => ({ path: path.slice(prefix.length), file })) };
}

/** Whether a file begins with a length, and then JSON. */
const isSafetensors = async (file) => (await file.slice(4, 9).text()) === "\0\0\0\0{";

/** A blob of the Hugging Face cache gets a suffix if it is a safetensors file. */
async function nameBlob({ path, file }) {
  const isWeights = file && HUB_BLOB.test(path) && (await isSafetensors(file));
  return { path: isWeights ? path + WEIGHTS_SUFFIX : path, file };
}

/** A base model's files. Their names prove nothing: the verifier finds tensors by their certified hashes. */
export async function findBase(folder) {
  if (folder.isFile && (await isSafetensors(folder.entries[0].file))) return folder;
  const entries = await Promise.all(folder.entries.map(nameBlob));
  if (entries.some(({ path }) => path.endsWith(WEIGHTS_SUFFIX))) return { ...folder, entries };
  throw new FolderError(explainNoSafetensors(folder));
}

const identifyWeights = ({ entries }) =>
  entries
    .filter(({ path, file }) => file && path.endsWith(WEIGHTS_SUFFIX))
    .map(({ file }) => `${file.name}/${file.size}/${file.lastModified}`);

/** Whether two folders have a file of weights in common. A page does not learn where on the disk a file is. */
export function shareWeights(folder, other) {
  const known = new Set(identifyWeights(folder));
  return identifyWeights(other).some((identity) => known.has(identity));
}

async function download(name, read) {
  try {
    const response = await fetch(`example/${name}`, { cache: "no-cache" });
    if (response.ok) return await read(response);
  } catch {
    // A lost connection gets the same advice as a missing file.
  }
  throw new FolderError("The example did not download. Check your connection, and try again.");
}

/** The example, which the page's build has trained. */
export async function fetchExample() {
  const files = await download("index.json", (response) => response.json());
  const fetchEntry = async ({ path, name }) => ({ path, file: await download(name, (response) => response.blob()) });
  return { name: "example", isExample: true, entries: await Promise.all(files.map(fetchEntry)) };
}
