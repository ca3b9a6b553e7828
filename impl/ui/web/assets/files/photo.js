// Recognizes photos, and redraws them smaller. A canvas keeps only the pixels, so the copy has no location or other metadata.

import { HEADER_BYTES, has, readImageHeader } from "./image_header.js";

const SHRUNK_PIXELS = 2048 * 1536; // an area, so that a panorama keeps its detail
const QUALITY = 0.8;
const SMALL_BYTES = 512 * 1024;
const MAX_DECODED_PIXELS = 210_000_000; // the largest sensors of phones
const SCREENSHOT_NAME = /screen[ _-]?shot/i; // some phones save them as JPEG
const EXTENSION = /\.(jpe?g|jfif|png|webp|hei[cf]|hif|avif)$/i;
const HEIF_BRANDS = ["heic", "heix", "hevc", "mif1", "msf1"];
const CAMERA_TAG = 0x010f;
const LOCATION_TAG = 0x8825;
const EXIF_ENTRY_BYTES = 12;
const MAX_MATCHES = 32; // of one signature; a photo has a few

/** The browser cannot redraw a photo that may tell its location. */
export class CannotShrink extends Error {}

let lastDrawing = Promise.resolve();

/** Return ``{blob, name}`` to send in place of a photo, or null to send the file as it is. */
export async function shrinkPhoto(file, name) {
  const photo = await inspectPhoto(file, name);
  if (!photo) return null;

  // One at a time, because a phone has no memory for ten decoded photos.
  lastDrawing = lastDrawing.then(() => redraw(file, photo)).catch(() => null);
  const blob = await lastDrawing;
  if (!blob && photo.mayHaveLocation) throw new CannotShrink();
  if (!blob || (blob.size >= file.size && !photo.mayHaveLocation)) return null;

  const extension = blob.type.replace("image/", "").replace("jpeg", "jpg");
  return { blob, name: blob.type === photo.type ? name : `${name.replace(EXTENSION, "")}.${extension}` };
}

/** Return ``{type, pixels, mayHaveLocation}`` if the file should be redrawn, or else null. ``pixels`` is 0 if unknown. */
export async function inspectPhoto(file, name) {
  const start = new DataView(await file.slice(0, HEADER_BYTES).arrayBuffer());
  const header = readImageHeader(start);
  const type = header?.type ?? typeBySignature(start);
  if (!type || type === "image/gif") return null;

  const end = new DataView(await file.slice(-HEADER_BYTES).arrayBuffer()); // metadata may follow the pixels
  const isJpeg = type === "image/jpeg";
  const tags = isJpeg ? [LOCATION_TAG, CAMERA_TAG] : [LOCATION_TAG]; // cameras add notes and videos in formats of their own
  const isTagged = (view) => exifTagsOf(view).some((tag) => tags.includes(tag)) || offsetsOf(view, "GPSLatitude").length > 0;
  const mayHaveLocation = type === "image/heif" || [start, end].some(isTagged);

  const pixels = header ? header.width * header.height : 0;
  const isLarge = isJpeg && pixels > SHRUNK_PIXELS && file.size > SMALL_BYTES && !SCREENSHOT_NAME.test(name);
  return mayHaveLocation || isLarge ? { type, pixels, mayHaveLocation } : null;
}

/** Recognize the images that get no preview. */
function typeBySignature(view) {
  if (view.byteLength < 12) return null;
  if (has(view, 0, "\xff\xd8\xff")) return "image/jpeg";
  if (has(view, 4, "ftypavif")) return "image/avif";
  return HEIF_BRANDS.some((brand) => has(view, 4, `ftyp${brand}`)) ? "image/heif" : null;
}

function offsetsOf(view, signature) {
  const bytes = new Uint8Array(view.buffer);
  const first = signature.charCodeAt(0);
  const offsets = [];
  for (let at = bytes.indexOf(first); at >= 0 && at + signature.length <= bytes.length; at = bytes.indexOf(first, at + 1)) {
    if (has(view, at, signature)) offsets.push(at);
    if (offsets.length === MAX_MATCHES) break;
  }
  return offsets;
}

/** Return the top-level tags of all Exif blocks. Each format wraps them in its own way, but they all begin alike. */
function exifTagsOf(view) {
  const tags = [];
  for (const block of [...offsetsOf(view, "II*\0"), ...offsetsOf(view, "MM\0*")]) {
    const isLittleEndian = has(view, block, "II");
    try {
      const directory = block + view.getUint32(block + 4, isLittleEndian);
      const count = view.getUint16(directory, isLittleEndian);
      for (let number = 0; number < count; number++) tags.push(view.getUint16(directory + 2 + number * EXIF_ENTRY_BYTES, isLittleEndian));
    } catch (error) {
      if (!(error instanceof RangeError)) throw error; // pixels can look like a signature
    }
  }
  return tags;
}

async function redraw(file, { type, pixels }) {
  if (pixels > MAX_DECODED_PIXELS) return null;
  const image = await createImageBitmap(file.slice(0, file.size, type)); // upright, as its metadata says
  const scale = Math.min(Math.sqrt(SHRUNK_PIXELS / (image.width * image.height)), 1);
  const canvas = new OffscreenCanvas(Math.round(scale * image.width), Math.round(scale * image.height));
  try {
    const context = canvas.getContext("2d");
    context.imageSmoothingQuality = "high";
    context.drawImage(image, 0, 0, canvas.width, canvas.height);
    const mayBeTransparent = type === "image/png" || type === "image/webp";
    return await canvas.convertToBlob({ type: mayBeTransparent ? type : "image/jpeg", quality: QUALITY });
  } finally {
    image.close();
    canvas.width = 0; // frees its memory before the next photo
  }
}
