// Reads and changes a chat's lists of users: "members", "invitations" and "bans".

export async function isListed(chat, list, id, options) {
  const { items } = await chat.request("GET", `/${list}?after=${BigInt(id) - 1n}&limit=1`, options);
  return items.includes(id);
}

/** Return the steps of a task that adds a user to a list (PUT), or removes one (DELETE). */
export function listChange(chat, method, list, id) {
  return {
    submit: (task) => chat.request(method, `/${list}/${id}`, { task }),
    isDone: async () => (await isListed(chat, list, id)) === (method === "PUT"),
  };
}
