"""The blocks that Rust tests run. Each entry repeats how its test selects them, so change the two together."""

from dataclasses import dataclass
from fnmatch import fnmatch

from . import blocks

DOCS, RUNBOOKS = "tests/tests/operations/docs.rs", "tests/tests/backup/runbooks.rs"
GUIDE = "tests/tests/operations/guide.rs"


@dataclass(frozen=True)
class RustTest:
    file: str
    name: str
    pages: list
    selects: object

    def runs(self, block):
        return any(fnmatch(block.page, pattern) for pattern in self.pages) and self.selects(block)


def plain_sql(block):
    """The function `statements` of docs.rs."""
    return block.fence == "sql" or block.fence.startswith("sql fails: ")


def reference_example(block):
    return block.heading == "Example" and (plain_sql(block) or block.fence == "sh")


def first_of(heading, language):
    def selects(block):
        section = (other for other in blocks.of_page(block.page) if other.heading == heading and other.language == language)
        return block == next(section, None)

    return selects


def containing(*texts):
    return lambda block: any(text in block.text for text in texts)


def of_the_tour(block):
    return plain_sql(block) or first_of("Create and load a table", "sh")(block) or first_of("Drop and restore it", "console")(block)


def of_security(block):
    return block.fence == "sh" and containing("--dir certs", "scp certs")(block)


TESTS = [
    RustTest(DOCS, "every_example_of_the_reference_works", ["docs/sql/*.md"], reference_example),
    RustTest(
        DOCS,
        "the_examples_of_the_task_pages_work",
        ["docs/backup-and-restore.md", "docs/incremental-backups.md", "docs/verification.md"],
        plain_sql,
    ),
    RustTest(DOCS, "the_tour_prints_what_it_shows", ["docs/tour.md"], of_the_tour),
    RustTest(
        DOCS,
        "the_pages_on_repositories_and_disaster_recovery_work",
        ["docs/repositories.md", "docs/encryption.md", "docs/object-lock.md", "docs/disaster-recovery.md"],
        plain_sql,
    ),
    # The other statement of the first page's block, on HDFS, is run by tests/tests/backup/hdfs.rs.
    RustTest(
        DOCS,
        "the_examples_for_s3_work",
        ["docs/sql/create-repository.md", "docs/sql/alter-repository.md"],
        lambda block: block.fence.startswith("sql needs: ") and containing("REPOSITORY far ")(block),
    ),
    RustTest(
        RUNBOOKS,
        "after_the_loss_of_a_cluster_and_its_first_repository_there_are_two_copies_again",
        ["docs/disaster-recovery.md"],
        first_of("Make a new second copy", "sql"),
    ),
    RustTest(RUNBOOKS, "a_leaked_second_copy_is_replaced_without_a_gap", ["docs/encryption.md"], first_of("Replace a leaked second copy", "sql")),
    RustTest(GUIDE, "guide_commands_copy_files_to_the_right_machines", ["docs/security.md"], of_security),
    # It also runs the `scp` loops of three other blocks, but not their other lines.
    RustTest(GUIDE, "guide_commands_copy_files_to_the_right_machines", ["deploy/README.md"], containing("ssh prom")),
]


def is_run(block):
    return any(test.runs(block) for test in TESTS)
