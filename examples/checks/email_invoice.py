"""Send an invoice by email exactly once. The check searches a mailbox that receives a copy of every message.

If a node dies during a run, Quorate calls the *check* to learn whether the email was sent, before it runs the task
again.

Set $SMTP_HOST, $IMAP_HOST, $MAIL_USER and $MAIL_PASSWORD. The check uses TLS unless $IMAP_SECURITY is "plain".
"""

import os
import smtplib
from email.message import EmailMessage

from quorate import Context, checks, handler

ARCHIVE = os.environ.get("MAIL_ARCHIVE", "archive@example.com")

invoiced = checks.email(
    os.environ.get("IMAP_HOST", "imap.example.com"),
    port=int(os.environ.get("IMAP_PORT", "993")),
    security=os.environ.get("IMAP_SECURITY", "tls"),
    user=os.environ.get("MAIL_USER", ARCHIVE),
    password=lambda: os.environ.get("MAIL_PASSWORD", ""),
    domain="shop.example.com",
    settle_s=300,  # seconds to wait for a message in transit before the check is called
)


@handler(guarantee="exactly-once", check=invoiced)
def send_invoice(context: Context, to: str, text: str) -> None:
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Bcc"], mail["Subject"] = "shop@example.com", to, ARCHIVE, "Your invoice"
    mail.set_content(text)
    invoiced.stamp(mail, context)  # sets the Message-ID for which the check searches
    host, port = os.environ.get("SMTP_HOST", "smtp.example.com"), int(os.environ.get("SMTP_PORT", "25"))
    with context.io("smtp"), smtplib.SMTP(host, port, timeout=20) as smtp:  # `io` measures the block as I/O wait
        smtp.send_message(mail)
