// Decides from a file's first bytes whether it may be shown as an image.
//
// A blob URL has this page's origin, so a blob must never have a type that can run scripts. Neither a file's name nor the
// type that the browser reports is trusted.

export const MAX_IMAGE_BYTES = 16 * 2 ** 20;
const MAX_PIXELS = 25_000_000; // a small file can decode to gigabytes
export const HEADER_BYTES = 2 ** 20; // a photo's metadata precedes its size

/** Return a typed blob for a PNG, JPEG, GIF or WebP image within the limits, or else null. */
export async function asImage(blob) {
  if (blob.size > MAX_IMAGE_BYTES) return null;
  const header = readImageHeader(new DataView(await blob.slice(0, HEADER_BYTES).arrayBuffer()));
  const pixels = header ? header.width * header.height : 0;
  if (!pixels || pixels > MAX_PIXELS) return null;
  return blob.slice(0, blob.size, header.type);
}

/** Return ``{type, width, height}``, or null. */
export function readImageHeader(view) {
  try {
    return readPng(view) ?? readJpeg(view) ?? readGif(view) ?? readWebp(view);
  } catch (error) {
    if (error instanceof RangeError) return null; // truncated
    throw error;
  }
}

export function has(view, offset, signature) {
  return [...signature].every((character, at) => view.getUint8(offset + at) === character.charCodeAt(0));
}

function readPng(view) {
  if (!has(view, 0, "\x89PNG\r\n\x1a\n") || !has(view, 12, "IHDR")) return null;
  return { type: "image/png", width: view.getUint32(16), height: view.getUint32(20) };
}

function readJpeg(view) {
  if (!has(view, 0, "\xff\xd8")) return null;
  for (let at = 2; view.getUint8(at) === 0xff; ) {
    const marker = view.getUint8(at + 1);
    const isFrame = marker >= 0xc0 && marker <= 0xc2;
    const isTableOrMetadata = [0xc4, 0xdb, 0xdd].includes(marker) || marker >= 0xe0;
    if (isFrame) return { type: "image/jpeg", width: view.getUint16(at + 7), height: view.getUint16(at + 5) };
    if (!isTableOrMetadata) break; // a decoder might find another frame than this loop
    at += marker === 0xff ? 1 : 2 + view.getUint16(at + 2); // 0xff is padding
  }
  return null;
}

function readGif(view) {
  if (!has(view, 0, "GIF87a") && !has(view, 0, "GIF89a")) return null;
  const flags = view.getUint8(10);
  const paletteBytes = flags & 0x80 ? 6 << (flags & 7) : 0;
  let at = 13 + paletteBytes;
  while (has(view, at, "!")) {
    at += 2; // an extension's label, which blocks follow up to an empty one
    while (view.getUint8(at)) at += 1 + view.getUint8(at);
    at += 1;
  }
  if (!has(view, at, ",")) return null;

  // Browsers enlarge the canvas to fit the first frame.
  const word = (offset) => view.getUint16(offset, true);
  return { type: "image/gif", width: Math.max(word(6), word(at + 1) + word(at + 5)), height: Math.max(word(8), word(at + 3) + word(at + 7)) };
}

function readWebp(view) {
  if (!has(view, 0, "RIFF") || !has(view, 8, "WEBP")) return null;
  const type = "image/webp";
  const bits = (offset, first, count) => (view.getUint32(offset, true) >>> first) % 2 ** count;
  if (has(view, 12, "VP8 ")) return { type, width: bits(26, 0, 14), height: bits(26, 16, 14) };
  if (has(view, 12, "VP8L")) return { type, width: bits(21, 0, 14) + 1, height: bits(21, 14, 14) + 1 };
  if (has(view, 12, "VP8X")) return { type, width: bits(24, 0, 24) + 1, height: bits(26, 8, 24) + 1 };
  return null;
}
